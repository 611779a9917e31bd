import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests stream commands. Replies follow Redis 8, except that trimming with `~` is exact.
@Suite struct StreamTests {
  private var shell = Shell()

  @Test mutating func xaddRequiresIncreasingIDs() {
    shell.expect(
      """
      XADD s * f v
      -> $6 1000-0
      XADD s * f v
      -> $6 1000-1
      XADD s 999-* f v
      -> -ERR The ID specified in XADD is equal or smaller than the target stream top item
      XADD s 1000-* f v
      -> $6 1000-2
      XADD s 1001-* f v
      -> $6 1001-0
      XADD s * f v
      -> $6 1001-1
      XADD s 1001 f v
      -> -ERR The ID specified in XADD is equal or smaller than the target stream top item
      XADD t 0 f v
      -> -ERR The ID specified in XADD must be greater than 0-0
      XADD t 0-* f v
      -> $3 0-1
      XADD t 18446744073709551615-18446744073709551615 f v
      -> $41 18446744073709551615-18446744073709551615
      XADD t * f v
      -> -ERR The stream has exhausted the last possible ID, unable to add more items
      XADD u NOMKSTREAM * f v
      -> $-1
      EXISTS u
      -> :0
      """)
  }

  @Test mutating func readCommandsReturnRequestedEntries() {
    shell.expect(
      """
      XADD s 1-1 a 1
      -> $3 1-1
      XADD s 1-2 a 2 b 3
      -> $3 1-2
      XADD s 2-0 a 4
      -> $3 2-0
      XLEN s
      -> :3
      XRANGE s - + COUNT 1
      -> *1 *2 $3 1-1 *2 $1 a $1 1
      XRANGE s 1 1
      -> *2 *2 $3 1-1 *2 $1 a $1 1 *2 $3 1-2 *4 $1 a $1 2 $1 b $1 3
      XRANGE s (1-1 (2-0
      -> *1 *2 $3 1-2 *4 $1 a $1 2 $1 b $1 3
      XREVRANGE s + - COUNT 1
      -> *1 *2 $3 2-0 *2 $1 a $1 4
      XREVRANGE s - +
      -> *0
      XRANGE s - + COUNT 0
      -> *-1
      XRANGE none - +
      -> *0
      XRANGE s (18446744073709551615-18446744073709551615 +
      -> -ERR invalid start ID for the interval
      XRANGE s - (0-0
      -> -ERR invalid end ID for the interval
      XRANGE s x +
      -> -ERR Invalid stream ID specified as stream command argument
      XREAD COUNT 1 STREAMS s none 1-1 0
      -> *1 *2 $1 s *1 *2 $3 1-2 *4 $1 a $1 2 $1 b $1 3
      XREAD STREAMS s s 2 1-2
      -> *1 *2 $1 s *1 *2 $3 2-0 *2 $1 a $1 4
      XREAD STREAMS s $
      -> *-1
      XREAD STREAMS s +
      -> *1 *2 $1 s *1 *2 $3 2-0 *2 $1 a $1 4
      XREAD BLOCK -1 STREAMS s 0
      -> -ERR timeout is negative
      XREAD COUNT 1 s 0
      -> -ERR syntax error
      XREAD STREAMS a b 0
      -> -ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.
      """)
  }

  @Test mutating func trimmingHonorsMaxlenMinidAndLimit() {
    for i in 1...300 { _ = shell.run("XADD s \(i) f v") }
    shell.expect(
      """
      XTRIM s MAXLEN 250
      -> :50
      XTRIM s MINID = 101
      -> :50
      XTRIM s MAXLEN ~ 10 LIMIT 20
      -> :20
      XRANGE s - + COUNT 1
      -> *1 *2 $5 121-0 *2 $1 f $1 v
      XADD s MAXLEN 2 301 f v
      -> $5 301-0
      XLEN s
      -> :2
      XTRIM s MAXLEN 0
      -> :2
      XADD s 301 f v
      -> -ERR The ID specified in XADD is equal or smaller than the target stream top item
      EXISTS s
      -> :1
      XTRIM s MAXLEN 1 MINID 1
      -> -ERR syntax error, MAXLEN and MINID options at the same time are not compatible
      XTRIM s MAXLEN -1
      -> -ERR The MAXLEN argument must be >= 0.
      XTRIM s MAXLEN 1 LIMIT 1
      -> -ERR syntax error, LIMIT cannot be used without the special ~ option
      XTRIM s LIMIT 1 MAXLEN
      -> -ERR syntax error
      XADD s MAXLEN 5 LIMIT 1 * f v
      -> -ERR syntax error, LIMIT cannot be used without the special ~ option
      XADD s * f v g
      -> -ERR wrong number of arguments for 'xadd' command
      XTRIM none MAXLEN 1
      -> :0
      """)
  }

  /// A blocked `XREAD` resolves `$` to the stream's last ID only once. Resolving `$` again after an
  /// append would skip the new entries.
  @Test mutating func blockedReadKeepsItsResolvedPositions() throws {
    _ = shell.run("XADD s 5 f v")
    guard
      case .read(.streamRead(let read)) = try Command(
        Shell.arguments("XREAD BLOCK 0 STREAMS s t $ $"))
    else {
      Issue.record("XREAD did not parse as a stream read")
      return
    }
    let resolved = shell.keyspace.resolvePositions(read)
    #expect(shell.keyspace.execute(.streamRead(resolved)) == .nullArray)
    _ = shell.run("XADD t 1 f v")
    _ = shell.run("XADD s 6 f v")
    #expect(
      Shell.text(shell.loadRecords(of: shell.keyspace.execute(.streamRead(resolved))))
        == "*2 *2 $1 s *1 *2 $3 6-0 *2 $1 f $1 v *2 $1 t *1 *2 $3 1-0 *2 $1 f $1 v")
  }
}
