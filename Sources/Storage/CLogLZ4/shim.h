// Imports the block API of liblz4. A batch is one LZ4 block, so the LZ4 frame API is not needed.
#include <lz4.h>
