/// The HTML status page. It polls `/status` every second and loads no external resources.
enum StatusPage {
  static let html = #"""
    <!doctype html>
    <html lang="en">
    <head>
    <meta charset="utf-8">
    <meta name="viewport" content="width=device-width, initial-scale=1">
    <title>raftlog</title>
    <link rel="icon" href="data:,">
    <style>
    :root {
      color-scheme: light dark;
      --text: light-dark(#1c2126, #e6e9ec); --muted: light-dark(#67717b, #98a2ac);
      --background: light-dark(#f5f6f7, #14171a); --card: light-dark(#fff, #1d2125);
      --line: light-dark(#dfe3e7, #30363c); --accent: light-dark(#0b6e4f, #4fc79a);
      --warn: light-dark(#b4540a, #f0a35e); --bad: light-dark(#b3261e, #f2887f);
    }
    * { box-sizing: border-box; }
    body { margin: 0; background: var(--background); color: var(--text);
      font: 15px/1.5 system-ui, sans-serif; font-variant-numeric: tabular-nums; }
    main { max-width: 68rem; margin: 0 auto; padding: 1.5rem 1rem 3rem; }
    header { display: flex; flex-wrap: wrap; gap: .25rem 1rem; align-items: baseline; margin-bottom: 1rem; }
    h1 { font-size: 1.5rem; margin: 0; }
    h2 { font-size: .8rem; font-weight: 600; color: var(--muted); margin: 0 0 .6rem;
      text-transform: uppercase; letter-spacing: .06em; }
    #state { color: var(--muted); }
    #state.bad { color: var(--bad); font-weight: 600; }
    #readiness { border-color: var(--bad); }
    #readiness h2, .unresponsive td:last-child { color: var(--bad); }
    .unresponsive .role { color: var(--bad); border-color: var(--bad); }
    .stale section { opacity: .45; }
    section { background: var(--card); border: 1px solid var(--line); border-radius: .6rem;
      padding: 1rem; margin-bottom: 1rem; }
    .cards { display: grid; gap: 1rem; grid-template-columns: repeat(auto-fit, minmax(13rem, 1fr)); }
    .cards section { margin: 0 0 1rem; }
    .big { font-size: 1.7rem; line-height: 1.2; }
    .muted { color: var(--muted); }
    table { width: 100%; border-collapse: collapse; }
    th { text-align: left; font-weight: 500; color: var(--muted); font-size: .85rem; padding: 0 .75rem .4rem 0; }
    td { border-top: 1px solid var(--line); padding: .5rem .75rem .5rem 0; }
    td:last-child, th:last-child { padding-right: 0; width: 35%; }
    .role { display: inline-block; border-radius: 1rem; padding: 0 .6rem; border: 1px solid var(--line); }
    .role.leader { background: var(--accent); border-color: var(--accent); color: var(--card); }
    .bar { height: .5rem; border-radius: .25rem; background: var(--line); overflow: hidden; }
    .bar i { display: block; height: 100%; background: var(--accent); }
    .lagging .bar i { background: var(--warn); }
    svg { display: block; width: 100%; height: 3rem; margin-top: .5rem; }
    svg path { fill: none; stroke: var(--accent); stroke-width: 1.5; vector-effect: non-scaling-stroke; }
    #segments { display: flex; gap: 2px; height: 1.6rem; }
    #segments i { background: var(--accent); border-radius: 2px; min-width: 3px; opacity: .55; }
    #segments i.open { opacity: 1; }
    .repairing { color: var(--warn); }
    .unrepairable { color: var(--bad); }
    .scroll { overflow-x: auto; }
    .list { max-height: 22rem; }
    .list th { position: sticky; top: 0; background: var(--card); }
    .list td { max-width: 16rem; overflow-wrap: anywhere; }
    </style>
    </head>
    <body>
    <main>
    <header><h1 id="title">raftlog</h1><span id="state" role="status">Loading…</span></header>
    <section id="readiness" role="alert" hidden><h2>Not ready</h2><div id="reason"></div></section>
    <section><h2>Members</h2><div class="scroll"><table>
    <thead><tr><th>Node</th><th>Role</th><th>Address</th><th>Match index</th><th>Lag (entries)</th></tr></thead>
    <tbody id="members"></tbody></table></div></section>
    <section id="damage" hidden><h2>Damaged files</h2><div class="scroll"><table>
    <thead><tr><th>File</th><th>State</th><th>Entries</th><th>Fault</th></tr></thead>
    <tbody id="files"></tbody></table></div></section>
    <div class="cards">
    <section><h2>Commit rate</h2><div class="big" id="rate">–</div><div class="muted">entries/s</div><svg id="rates" viewBox="0 0 60 10" preserveAspectRatio="none" aria-hidden="true"><path/></svg></section>
    <section><h2>Median write latency</h2><div class="big" id="sync">–</div><div class="muted" id="p99"></div><svg id="syncs" viewBox="0 0 60 10" preserveAspectRatio="none" aria-hidden="true"><path/></svg></section>
    <section><h2>Commit index</h2><div class="big" id="commit">–</div><div class="muted" id="indices"></div></section>
    </div>
    <section id="streaming" hidden><h2>Streams</h2><div class="scroll list"><table>
    <thead><tr><th>Stream</th><th>Records</th><th>Groups</th><th>Retained</th></tr></thead>
    <tbody id="streams"></tbody></table></div><div class="muted" id="retained"></div></section>
    <section id="consuming" hidden><h2>Consumer groups</h2><div class="scroll list"><table>
    <thead><tr><th>Stream</th><th>Group</th><th>Consumers</th><th>Pending</th><th>Lag (records)</th></tr></thead>
    <tbody id="groups"></tbody></table></div><div class="muted" id="omitted"></div></section>
    <section id="archive" hidden><h2>Archive</h2><div id="points"></div><div class="muted" id="backlog"></div><div class="unrepairable" id="failure" role="alert"></div></section>
    <section><h2>Segments</h2><div id="segments"></div><div class="muted" id="size"></div></section>
    </main>
    <script>
    const $ = id => document.getElementById(id);
    const number = n => Math.round(n).toLocaleString("en");
    const count = (n, noun) => number(n) + " " + noun + (n === 1 ? "" : "s");
    const bytes = n => { let u = 0; while (n >= 1024 && u < 4) { n /= 1024; u++; }
      return n.toFixed(u && n < 10 ? 1 : 0) + " " + ["B", "KiB", "MiB", "GiB", "TiB"][u]; };
    const time = s => s < 0.001 ? Math.round(s * 1e6) + " µs" : s < 1 ? (s * 1e3).toPrecision(2) + " ms" : s.toFixed(1) + " s";
    const history = { rates: [], syncs: [] };
    let previous, previousTime;

    function draw(id, value) {
      const values = history[id];
      values.push(value);
      if (values.length > 60) values.shift();
      const top = Math.max(...values, 1e-9), from = 60 - values.length;
      $(id).firstChild.setAttribute("d", values.map((v, i) => (i ? "L" : "M") + (from + i) + " " + (9.5 - 9 * v / top)).join(""));
    }

    // Returns an upper bound, in seconds, on a latency quantile of the writes between two polls.
    function quantile(now, before, fraction) {
      const counts = now.writes.map((n, i) => n - (before ? before.writes[i] ?? 0 : 0));
      let remaining = counts.reduce((a, b) => a + b, 0) * fraction;
      if (!remaining) return null;
      for (let i = 0; i < counts.length; i++) if ((remaining -= counts[i]) <= 0) return now.writeSeconds[i] ?? Infinity;
    }

    function row(member, s) {
      const isLeader = member.id === s.leader, isSelf = member.id === s.id;
      const match = isSelf ? s.durable : member.match;
      const lag = match == null ? null : Math.max(0, s.last - match);
      const fraction = match == null ? 0 : s.last < s.first ? 1 : Math.max(0, (match - s.first + 1) / (s.last - s.first + 1));
      const tr = document.createElement("tr");
      tr.className = member.isUnresponsive ? "unresponsive" : lag > 1000 ? "lagging" : "";
      const cells = [
        member.id + (isSelf ? " (this node)" : ""),
        isLeader ? "leader" : ["learner", "joining"].includes(member.suffrage) ? member.suffrage : isSelf ? s.role : "follower",
        member.address, match == null ? "–" : number(match),
        member.isUnresponsive ? "not responding" : lag == null ? "shown on the leader" : number(lag) +
          (member.fileBytes ? ", receiving " + member.state + ": " + Math.floor(100 * member.fileBytesReceived / member.fileBytes) + "%" : "")];
      for (const text of cells) { const td = document.createElement("td"); td.textContent = text; tr.append(td); }
      const role = document.createElement("span");
      role.className = "role" + (isLeader ? " leader" : "");
      role.textContent = cells[1];
      tr.children[1].replaceChildren(role);
      if (lag != null && !member.isUnresponsive) tr.children[4].append(bar(fraction));
      return tr;
    }

    function bar(fraction) {
      const track = document.createElement("div"), fill = document.createElement("i");
      track.className = "bar";
      fill.style.width = 100 * fraction + "%";
      track.append(fill);
      return track;
    }

    function textRow(cells) {
      const tr = document.createElement("tr");
      for (const text of cells) tr.insertCell().textContent = text;
      return tr;
    }

    function renderStreams(s) {
      $("streaming").hidden = !s.streams.length;
      $("streams").replaceChildren(...s.streams.map(stream => {
        const tr = textRow([stream.name, number(stream.records), number(stream.groups), bytes(stream.bytes)]);
        tr.lastChild.append(bar(stream.bytes / (s.retainedBytes || 1)));
        return tr;
      }));
      $("retained").textContent = count(s.retainedRecords, "record") + " in " + count(s.streamCount, "stream") + ", " + bytes(s.retainedBytes)
        + (s.streamCount > s.streams.length ? "; the " + s.streams.length + " largest streams are shown" : "");
      $("consuming").hidden = !s.consumerGroups.length;
      $("groups").replaceChildren(...s.consumerGroups.map(group =>
        textRow([group.stream, group.name, number(group.consumers), number(group.pending), number(group.lag)])));
      $("omitted").textContent = s.consumerGroupCount > s.consumerGroups.length
        ? "The " + s.consumerGroups.length + " of " + number(s.consumerGroupCount) + " groups with the most unacknowledged records are shown" : "";
    }

    function renderArchive({ archive: a, role }) {
      $("archive").hidden = !a;
      if (!a) return;
      $("points").textContent = role !== "leader" ? "The leader shows the restore points and the lag"
        : a.last == null ? "No known restore point"
        : "Restorable from " + number(a.first) + " to " + number(a.last) + (a.gaps ? ", after " + count(a.gaps, "gap") : "");
      $("backlog").textContent = role === "leader" ? "Lag: " + number(a.lagEntries) + (a.lagEntries === 1 ? " entry, " : " entries, ") + number(a.lagSeconds) + " s" : "";
      $("failure").textContent = a.error ?? "";
    }

    function fileRow(file) {
      const entries = file.first == null ? "–" : number(file.first) + (file.last == null ? " onward" : " to " + number(file.last));
      return Object.assign(textRow([file.file, file.state, entries, file.fault]), { className: file.state });
    }

    function render(s) {
      const now = performance.now();
      $("title").textContent = "raftlog, node " + s.id;
      document.title = "node " + s.id + ": " + s.role;
      $("state").className = s.isReady ? "" : "bad";
      $("state").textContent = (s.leader ? s.leader === s.id ? "Leader" : "Following node " + s.leader : "No leader")
        + " in term " + s.term + (s.isReady ? ", ready" : ", not ready");
      $("readiness").hidden = s.isReady;
      $("reason").textContent = s.isReady ? "" : s.reason + ": " + s.detail;
      $("members").replaceChildren(...s.members.map(m => row(m, s)));
      $("damage").hidden = !s.damagedFiles.length;
      $("files").replaceChildren(...s.damagedFiles.map(fileRow));
      renderStreams(s);
      renderArchive(s);
      const rate = previous ? Math.max(0, s.commit - previous.commit) / ((now - previousTime) / 1000) : 0;
      $("rate").textContent = previous ? number(rate) : "–";
      draw("rates", rate);
      const median = quantile(s, previous, 0.5), p99 = quantile(s, previous, 0.99);
      $("sync").textContent = median == null ? "idle" : "≤ " + time(median);
      $("p99").textContent = median == null ? "" : "p99 ≤ " + time(p99);
      draw("syncs", median ?? 0);
      $("commit").textContent = number(s.commit);
      $("indices").textContent = "Entries " + number(s.first) + " to " + number(s.last) + ", applied through " + number(s.applied)
        + (s.snapshot ? ", snapshot at " + number(s.snapshot) : "") + (s.hasLossRecord ? "; this node may have lost acknowledged entries" : "");
      $("segments").replaceChildren(...s.segments.slice(-200).map(segment => {
        const i = document.createElement("i");
        i.style.flexGrow = segment.bytes;
        i.className = segment.isSealed ? "" : "open";
        i.title = (segment.last < segment.first ? "empty" : number(segment.first) + " to " + number(segment.last)) + ", " + bytes(segment.bytes);
        return i;
      }));
      $("size").textContent = count(s.segments.length, "segment") + ", " + bytes(s.bytes) + " on disk";
      previous = s;
      previousTime = now;
    }

    async function poll() {
      try {
        const response = await fetch("status", { signal: AbortSignal.timeout(5000) });
        if (!response.ok) throw new Error(await response.text());
        render(await response.json());
        document.body.className = "";
      } catch (error) {
        document.body.className = "stale";
        $("state").className = "bad";
        $("state").textContent = error instanceof TypeError || error.name === "TimeoutError" ? "The node is unreachable" : error.message;
      }
      setTimeout(poll, 1000);
    }
    poll();
    </script>
    </body>
    </html>
    """#
}
