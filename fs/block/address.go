package block

import "cmp"

// address is a block of a table. The map is sorted by address.
type address struct {
	table uint32
	block uint64
}

// endAddress is after every block of every table.
var endAddress = address{^uint32(0), ^uint64(0)}

func (a address) before(b address) bool {
	return a.table < b.table || a.table == b.table && a.block < b.block
}

func (a address) compare(b address) int {
	if a.table != b.table {
		return cmp.Compare(a.table, b.table)
	}
	return cmp.Compare(a.block, b.block)
}

func earlier(a, b address) address {
	if b.before(a) {
		return b
	}
	return a
}

func later(a, b address) address {
	if a.before(b) {
		return b
	}
	return a
}

// addressRange is the addresses from from on and before to.
type addressRange struct{ from, to address }

var allAddresses = addressRange{to: endAddress}

// blocksOf returns the addresses of the blocks [first, end) of a table.
func blocksOf(table uint32, first, end uint64) addressRange {
	return addressRange{address{table, first}, address{table, end}}
}

func (r addressRange) empty() bool { return !r.from.before(r.to) }

func (r addressRange) overlaps(o addressRange) bool {
	return r.from.before(o.to) && o.from.before(r.to)
}

// hull returns the smallest range that contains both.
func (r addressRange) hull(o addressRange) addressRange {
	return addressRange{earlier(r.from, o.from), later(r.to, o.to)}
}

func (e entry) addresses() addressRange { return blocksOf(e.table, e.first, e.end()) }
