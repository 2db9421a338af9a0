package archive

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/backup/target"
)

const (
	// packBytes is the length from which a pack takes no further frame.
	packBytes = 4 << 20
	// uploadsAtOnce limits the packs of one backup that are on their way, so that a large one leaves room for others.
	uploadsAtOnce = 4
)

// packer collects the frames of one attempt in packs, and stores these in the background.
type packer struct {
	archive     *Archive
	series      SeriesID
	lockedUntil func() time.Time
	encoder     *zstd.Encoder // keeps the shared encoder alive from one frame to the next

	open    PackID
	content []byte
	blocks  uint32
	closed  []packInfo // of the present run
	stored  []Ref      // all closed packs, without sums

	uploads   errgroup.Group
	convoy    *convoy
	failure   atomic.Pointer[error]
	sentBytes int64
}

// convoy is the uploads between two drafts.
type convoy struct {
	sync.WaitGroup
	failed atomic.Bool
}

// nextConvoy returns the uploads since the last call, and the convoy that later ones will join.
func (p *packer) nextConvoy() (last, next *convoy) {
	last, p.convoy = p.convoy, &convoy{}
	return last, p.convoy
}

// add appends a sealed frame to the open pack.
func (p *packer) add(ctx context.Context, sealed []byte, plainBytes int) (Ref, error) {
	if len(p.content) >= packBytes {
		if err := p.close(ctx); err != nil {
			return Ref{}, err
		}
		p.content = make([]byte, 0, packBytes+2*len(sealed))
	}
	ref := Ref{p.open, uint32(len(p.content)), uint32(len(sealed)), sumOf(sealed)}
	p.content, p.blocks = append(p.content, sealed...), p.blocks+uint32((plainBytes+scstore.BlockSize-1)/scstore.BlockSize)
	return ref, nil
}

// addPlain seals a frame and appends it. Errors: ErrNoSpace if it is too long.
func (p *packer) addPlain(ctx context.Context, plain []byte) (Ref, error) {
	if len(plain) > MaxFrameBytes {
		return Ref{}, fmt.Errorf("the index of a disk is too large for a backup: %w", scstore.ErrNoSpace)
	}
	return p.add(ctx, p.archive.keys.seal(plain, ""), len(plain))
}

func (p *packer) info() packInfo {
	return packInfo{Ref{Pack: p.open, Length: uint32(len(p.content)), Sum: sumOf(p.content)}, p.blocks}
}

// infos describes the packs of the present run, and the open one as far as it is filled.
func (p *packer) infos() []packInfo { return append(slices.Clone(p.closed), p.info()) }

// close begins the upload of the open pack. It returns the error of an earlier one.
func (p *packer) close(ctx context.Context) error {
	if failed := p.failure.Load(); failed != nil {
		return *failed
	}
	select {
	case p.archive.uploads <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	name, content := p.open.name(p.series), p.content
	p.closed, p.sentBytes = append(p.closed, p.info()), p.sentBytes+int64(len(content))
	p.stored = append(p.stored, Ref{Pack: p.open, Length: uint32(len(content))})
	p.open.Index, p.content, p.blocks = p.open.Index+1, nil, 0
	convoy := p.convoy
	convoy.Add(1)
	p.uploads.Go(func() error {
		defer convoy.Done()
		defer func() { <-p.archive.uploads }()
		err := p.archive.store.Put(target.Patient(ctx), name, content, p.lockedUntil())
		if err != nil {
			convoy.failed.Store(true)
			p.failure.CompareAndSwap(nil, &err)
		}
		return err
	})
	return nil
}

// endRun closes the open pack. No pack is shared by two runs, so a merge knows how much of each of its packs is needed.
func (p *packer) endRun(ctx context.Context) error {
	err := p.close(ctx)
	p.closed = nil
	return err
}

// finish returns when all packs are stored. There is at least one, because packs show an attempt to pruners.
func (p *packer) finish(ctx context.Context) (err error) {
	if p.open.Index == 0 {
		err = p.close(ctx)
	}
	if failed := p.uploads.Wait(); failed != nil {
		return failed
	}
	return err
}
