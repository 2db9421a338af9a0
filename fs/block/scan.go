package block

// verdict says how a scan continues after an entry.
type verdict uint8

const (
	scanOn     verdict = iota // the next older version of the interval, if there is one
	scanBeyond                // the next interval; older versions do not matter
	scanStop
)

// scanner is a position in a run.
type scanner struct {
	store *Store
	run   *run
	now   bool
	// window, if not nil, gets the leaves that are not in the cache.
	window *pageWindow

	page  mapPage // a leaf; nil before the first seek
	index uint32
	at    int
}

// seek moves to the first entry that is not before key. If now is set and it would have to
// wait for the device, ok is false.
func (c *scanner) seek(key mapKey) (ok bool, err error) {
	if c.page == nil || !c.here(key) {
		if ok, err := c.descend(key); err != nil || !ok {
			return ok, err
		}
	}
	c.at = c.page.search(key)
	return c.settle()
}

// here reports whether key lies between the first and the last entry of the current page.
func (c *scanner) here(key mapKey) bool {
	n := c.page.count()
	return n > 0 && c.page.key(0).before(key) && !c.page.key(n-1).before(key)
}

// descend moves to the leaf with the last entry before key, or to the first leaf.
func (c *scanner) descend(key mapKey) (ok bool, err error) {
	c.index = uint32(len(c.run.pages) - 1)
	for leaf := false; ; leaf = c.page.level() == 1 {
		if leaf && c.window != nil {
			c.page, err = c.window.page(c.index, 1)
			return err == nil, err
		}
		c.page, ok, err = c.store.page(c.run, c.index, c.now)
		if err != nil || !ok || c.page.level() == 0 {
			return ok, err
		}
		c.index = uint32(c.page.entry(max(c.page.search(key)-1, 0)).loc)
	}
}

// settle moves to the next leaf if the position is at the end of this one.
func (c *scanner) settle() (ok bool, err error) {
	for c.at >= c.page.count() || c.page.level() > 0 {
		c.index++
		if c.at = 0; c.end() {
			return true, nil
		}
		if c.window != nil {
			if c.page, err = c.window.next(c.index); err != nil {
				return false, err
			}
		} else if c.page, ok, err = c.store.page(c.run, c.index, c.now); err != nil || !ok {
			return ok, err
		}
	}
	return true, nil
}

// end reports whether no entry is left.
func (c *scanner) end() bool { return int(c.index) >= len(c.run.pages) }

// floor moves to the newest version, not newer than top, of the interval that contains
// block. If there is none, it moves to the next interval.
func (c *scanner) floor(table uint32, block uint64, top uint32) (ok bool, err error) {
	key, after := mapKey{table, top, block}, mapKey{table, headGen, block + 1}
	if c.page == nil || !c.here(after) {
		if ok, err = c.descend(after); err != nil || !ok {
			return ok, err
		}
	}
	c.at = c.page.search(after)
	if c.at > 0 && c.page.key(c.at-1).table == table {
		before := c.page.entry(c.at - 1)
		if before.end() > block {
			key.first = before.first
			return c.seek(key)
		}
	}
	return c.settle()
}

// scan calls fn with the table's entries that overlap [first, end) and are not newer than
// top, in order, the newest version of an interval first. fn's verdict says how to
// continue: versions that do not matter are skipped, not walked. If now is set and the scan
// would have to wait for the device, ok is false.
func (s *Store) scan(r *run, table uint32, first, end uint64, top uint32, now bool, fn func(entry) verdict) (ok bool, err error) {
	c := scanner{store: s, run: r, now: now}
	if ok, err = c.floor(table, first, top); err != nil || !ok {
		return ok, err
	}
	for !c.end() {
		e := c.page.entry(c.at)
		if e.table > table || e.table == table && e.first >= end {
			return true, nil
		}
		next := scanBeyond
		switch {
		case e.table < table:
		case e.gen > top: // of an interval that the scan has just reached
			if ok, err = c.seek(mapKey{table, top, e.first}); err != nil || !ok {
				return ok, err
			}
			continue
		case e.end() > first:
			next = fn(e)
		}
		if next == scanStop {
			return true, nil
		}
		if ok, err = c.forward(e, next); err != nil || !ok {
			return ok, err
		}
	}
	return true, nil
}

// forward moves to the next entry, or to the next interval.
func (c *scanner) forward(e entry, to verdict) (ok bool, err error) {
	c.at++
	if to == scanOn || c.at < c.page.count() && c.page.key(c.at).first != e.first {
		return c.settle()
	}
	return c.seek(mapKey{e.table, headGen, e.first + 1})
}

// newerThan reports whether the run has an entry of the table that is newer than gen.
func (s *Store) newerThan(r *run, table uint32, gen int64) (bool, error) {
	r.newestMu.Lock()
	newest, ok := r.newest[table]
	known := ok || r.complete
	r.newestMu.Unlock()
	if known {
		return ok && int64(newest) > gen, nil
	}
	// A run never changes, so the result can be kept.
	found := int64(-1)
	if _, err := s.scan(r, table, 0, maxBlock, headGen, false, func(e entry) verdict {
		found = max(found, int64(e.gen))
		return scanBeyond
	}); err != nil {
		return false, err
	}
	if found >= 0 {
		r.newestMu.Lock()
		defer r.newestMu.Unlock()
		if r.newest == nil {
			r.newest = map[uint32]uint32{}
		}
		r.newest[table] = uint32(found)
	}
	return found > gen, nil
}
