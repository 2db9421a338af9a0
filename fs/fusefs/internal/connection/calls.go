package connection

import "sync"

// call is a request that was read.
type call struct {
	request Request
	buffer  *[]byte // from takeBuffer, with the request; nil if an earlier process has read it
	memory  int64   // its share of MaxBytesInProgress
}

// calls has the unanswered requests. Each of them is either answered by this process or left to the next, never both.
type calls struct {
	replying  sync.RWMutex // held shared during each reply
	abandoned bool         // guarded by replying

	mu   sync.Mutex
	open map[*call]struct{}
}

func (cs *calls) add(c *call) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = map[*call]struct{}{}
	}
	cs.open[c] = struct{}{}
}

// finish calls reply, or reports false if the request was left to the next process.
func (cs *calls) finish(c *call, reply func()) bool {
	cs.replying.RLock()
	defer cs.replying.RUnlock()
	if cs.abandoned {
		return false
	}
	reply()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, c)
	return true
}

// abandon ends all replies, and returns the requests that wait for one.
func (cs *calls) abandon() (unanswered []Request) {
	cs.replying.Lock()
	defer cs.replying.Unlock()
	cs.abandoned = true
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for c := range cs.open {
		if !c.request.IsForget() { // it may have been counted, and counting it twice would drop an inode in use
			unanswered = append(unanswered, c.request)
		}
	}
	return unanswered
}
