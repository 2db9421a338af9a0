package archive

import (
	"runtime"
	"sync"
	"weak"

	"scstore"

	"github.com/klauspost/compress/zstd"
)

// codecsAtOnce limits the processors that all backups of a host take from its guests.
const codecsAtOnce = 4

var lastEncoder struct {
	sync.Mutex
	weak.Pointer[zstd.Encoder]
}

// encoder returns the encoder that all running backups share. It takes about 5 MiB for each processor, so it lives only
// while somebody refers to it.
func encoder() *zstd.Encoder {
	lastEncoder.Lock()
	defer lastEncoder.Unlock()
	e := lastEncoder.Value()
	if e == nil {
		e, _ = zstd.NewWriter(nil, // the options are valid
			zstd.WithEncoderConcurrency(min(runtime.GOMAXPROCS(0), codecsAtOnce)),
			zstd.WithWindowSize(frameBlocks*scstore.BlockSize),
			zstd.WithEncoderCRC(false))
		lastEncoder.Pointer = weak.Make(e)
	}
	return e
}

var (
	decoder         = sync.OnceValue(func() *zstd.Decoder { return newDecoder(codecsAtOnce, MaxFrameBytes) })
	registerDecoder = sync.OnceValue(func() *zstd.Decoder { return newDecoder(1, maxRegisterBytes) })
)

func newDecoder(atOnce int, limit uint64) *zstd.Decoder {
	d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(atOnce), zstd.WithDecoderMaxMemory(limit)) // the options are valid
	return d
}
