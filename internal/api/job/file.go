package job

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"

	"scstore/fs/block/disk"
)

// maxFileBytes limits the size of the file. With all jobs at their limits it has half of that.
const maxFileBytes = 64 << 20

// file keeps jobs over a restart. Each change of a job adds its description as a line of JSON; the
// last one counts. A file that has doubled is replaced by one that has each job once. Only that is
// synced: a power loss may cost the latest changes.
type file struct {
	path string // empty: there is no file

	mu    sync.Mutex
	size  int64 // bytes
	limit int64 // at which it is replaced
}

// read returns the jobs in the file, in the order in which they began.
func (f *file) read() (list []Info, err error) {
	if f.path == "" {
		return nil, nil
	}
	text, err := disk.ReadPath(f.path, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	at := map[string]int{}
	for line := range bytes.Lines(text) {
		var i Info
		if json.Unmarshal(line, &i) != nil || checkID(i.ID) != nil {
			continue // the host ended while it wrote it
		}
		if n, known := at[i.ID]; known {
			list[n] = i
			continue
		}
		at[i.ID] = len(list)
		list = append(list, i)
	}
	return slices.DeleteFunc(list, func(i Info) bool { return i.State == elsewhere }), err
}

// add adds a description. all returns those of all jobs, this one included.
func (f *file) add(i Info, all func() []Info) error {
	if f.path == "" {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	line, err := json.Marshal(i)
	if err != nil {
		return fmt.Errorf("encode job %s: %w", i.ID, err)
	}
	if f.size += int64(len(line)) + 1; f.size > f.limit {
		return f.replaceLocked(all())
	}
	to, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		_, err = to.Write(append(line, '\n'))
		err = errors.Join(err, to.Close())
	}
	if err != nil {
		f.limit = 0 // a part of the line may be there: the next change replaces the file
	}
	return err
}

// replaceLocked writes a new file. Precondition: mu is held, or nobody else has the file yet.
func (f *file) replaceLocked(list []Info) error {
	var text []byte
	for _, i := range list {
		line, err := json.Marshal(i)
		if err != nil {
			return fmt.Errorf("encode job %s: %w", i.ID, err)
		}
		text = append(append(text, line...), '\n')
	}
	f.size = int64(len(text))
	f.limit = max(2*f.size, minFileBytes)
	if err := disk.ReplacePath(f.path, text); err != nil {
		f.limit = 0
		return err
	}
	return nil
}

// minFileBytes is the size below which a file is not replaced.
const minFileBytes = 1 << 20
