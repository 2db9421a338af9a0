package block

import (
	"fmt"

	"github.com/tidwall/btree"

	"scstore"
)

// cursor walks one source of the map in order. It has no position before the first seek.
type cursor interface {
	// seek moves forward to the first interval that ends after the address.
	seek(address) error
	// peek returns the versions of the current interval (the same table, first and count;
	// newest generation first), or nothing at the end. They are valid until the cursor moves.
	peek() []entry
	next() error
}

// stepTo is seek for a cursor that has a position and cannot jump.
func stepTo(c cursor, a address) error {
	for cur := c.peek(); len(cur) > 0 && !a.before(cur[0].addresses().to); cur = c.peek() {
		if err := c.next(); err != nil {
			return err
		}
	}
	return nil
}

// listCursor walks entries that are ascending and do not overlap.
type listCursor struct{ rest []entry }

func (c *listCursor) seek(a address) error { return stepTo(c, a) }
func (c *listCursor) peek() []entry        { return c.rest[:min(len(c.rest), 1)] }
func (c *listCursor) next() error          { c.rest = c.rest[1:]; return nil }

// memCursor walks the layers of one generation of a memtable that does not change.
type memCursor struct {
	m    *memtable
	keys []layerKey // by table; empty at the end
	iter *btree.MapIter[uint64, memValue]
	cur  [1]entry
}

func (c *memCursor) seek(a address) error {
	if c.iter == nil {
		_ = c.next()
	}
	return stepTo(c, a)
}

func (c *memCursor) peek() []entry { return c.cur[:min(len(c.keys), 1)] }

func (c *memCursor) next() error {
	for len(c.keys) > 0 {
		var ok bool
		if c.iter == nil {
			c.iter = new(c.m.layers[c.keys[0]].Iter())
			ok = c.iter.First()
		} else {
			ok = c.iter.Next()
		}
		if ok {
			v := c.iter.Value()
			c.cur[0] = entry{c.keys[0].table, c.keys[0].gen, c.iter.Key(), v.count, v.loc}
			break
		}
		c.iter, c.keys = nil, c.keys[1:]
	}
	return nil
}

// runCursor walks the leaves of a run.
type runCursor struct {
	scanner // after the current interval
	cur     []entry
}

func (s *Store) runCursors(runs []*run) []cursor {
	out := make([]cursor, len(runs))
	for i, r := range runs {
		out[i] = &runCursor{store: s, run: r, window: &pageWindow{store: s, run: r}}
	}
	return out
}

func (c *runCursor) seek(a address) error {
	switch {
	case len(c.cur) > 0 && a.before(c.cur[0].addresses().to):
		return nil
	case c.end() || !a.before(c.run.addresses.to):
		c.cur, c.index = nil, uint32(len(c.run.pages))
		return nil
	}
	if _, err := c.floor(a.table, a.block, headGen); err != nil {
		return err
	}
	return c.next()
}

func (c *runCursor) peek() []entry { return c.cur }

func (c *runCursor) next() error {
	for c.cur = c.cur[:0]; !c.end(); {
		if len(c.cur) > 0 {
			if key := c.page.key(c.at); key.first != c.cur[0].first || key.table != c.cur[0].table {
				break
			}
		}
		c.cur = append(c.cur, c.page.entry(c.at))
		if c.at++; c.at < c.page.count() {
			continue
		}
		if _, err := c.settle(); err != nil {
			return err
		}
	}
	return nil
}

// maxWindowPages is how many pages a cursor reads at a time.
const maxWindowPages = 16

// pageWindow reads the pages of a run past the cache, from which a merge would otherwise evict
// the pages that guests need.
type pageWindow struct {
	store *Store
	run   *run
	buf   []byte
	first uint32   // the page at the beginning of buf
	from  *segment // of buf
	ahead uint32   // pages to read next time; it grows while they are read in order
}

// next returns the page that follows the last one.
func (w *pageWindow) next(index uint32) (mapPage, error) {
	return w.page(index, min(max(4*w.ahead, 1), maxWindowPages))
}

// page returns a page, valid until the next call. If it has to read, it reads up to ahead pages.
func (w *pageWindow) page(index, ahead uint32) (mapPage, error) {
	if p := w.run.pages[index].Load(); p != nil {
		return p.data[:], nil
	}
	if index < w.first || int(index-w.first) >= len(w.buf)/scstore.BlockSize {
		if err := w.read(index, ahead); err != nil {
			return nil, err
		}
	}
	p := w.buf[int(index-w.first)*scstore.BlockSize:][:scstore.BlockSize]
	return p, w.store.verifyPage(w.run, index, w.from, p)
}

func (w *pageWindow) read(index, ahead uint32) error {
	at, consecutive := w.run.locate(index)
	if w.from = w.store.segment(at.segment()); w.from == nil {
		return errMoved
	}
	size := int(min(ahead, consecutive)) * scstore.BlockSize
	if cap(w.buf) < size {
		w.buf = make([]byte, size)
	}
	w.buf, w.first, w.ahead = w.buf[:size], index, ahead
	if err := readFull(w.from.file, w.buf, int64(at.slot())*scstore.BlockSize); err != nil {
		w.buf = w.buf[:0]
		return w.store.movedOr(w.from, fmt.Errorf("read map page %d of run %d: %w", index, w.run.id, err))
	}
	return nil
}
