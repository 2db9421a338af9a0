package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
)

// takeStream reserves one of MaxStreams streams for the caller of a request.
func (s *Server) takeStream(r *http.Request) (release func(), err error) {
	if release, ok := s.streams.Take(tenantOf(r.Context())); ok {
		return release, nil
	}
	return nil, scstore.Hint(fmt.Errorf("too many imports and exports at once: a host takes %d, and keeps some for other users: %w", MaxStreams, scstore.ErrBusy),
		"try again once one of them has ended")
}

// tenantOf returns the same text for all callers with the same projects, whichever of their tokens they use.
func tenantOf(ctx context.Context) string {
	return strings.Join(slices.Sorted(maps.Keys(caller.RightsOf(ctx).Projects)), "/")
}

func (s *Server) importImage(w http.ResponseWriter, r *http.Request, req importing) {
	release, err := s.takeStream(r)
	if err != nil {
		s.fail(w, r, err)
		return
	}
	defer release()
	// By default the server reads the whole body before it responds. The client may send
	// nothing for a long time, so a failed import must respond at once.
	if err := http.NewResponseController(w).EnableFullDuplex(); err != nil {
		s.fail(w, r, fmt.Errorf("import: %w", err))
		return
	}
	in, err := NewStreamReader(r.Body)
	if err != nil {
		w.Header().Set("Connection", "close")
		s.fail(w, r, fmt.Errorf("import %q: %w", req.Name, err))
		return
	}
	parts := readAhead(in)
	var v Volume
	err = s.attached(r, importData.job, errClientGone, func(ctx context.Context, j *job.Job) (_ Result, err error) {
		if text := r.Header.Get(dataHeader); text != "" {
			bytes, err := strconv.ParseUint(text, 10, 63)
			if err != nil {
				return Result{}, fmt.Errorf("the header %s is not a number: %w", dataHeader, scstore.ErrInvalid)
			}
			ctx = WithImportDataBytes(ctx, int64(bytes))
		}
		v, err = s.receive(ctx, req.Name, req.Beside, in.Size(), parts, j.Progress)
		return Result{Volume: &v}, err
	})
	if err != nil {
		w.Header().Set("Connection", "close")
	}
	s.reply(w, r, importData.status(), v, err)
	rest := http.NewResponseController(w)
	_ = rest.Flush() // a client that sends nothing ends the stream when it has the answer
	parts.stop(func() { _ = rest.SetReadDeadline(time.Now().Add(bodyTimeout)) })
}

// receive writes a stream to an image. Invariant I1.
func (s *Server) receive(ctx context.Context, name, beside string, sizeBytes int64, parts *ahead, progress func(done, total int64)) (v Volume, err error) {
	imp, err := s.service.BeginImport(ctx, name, beside, sizeBytes)
	if err != nil {
		return Volume{}, err
	}
	defer func() {
		if err != nil {
			if abortErr := imp.Abort(); abortErr != nil {
				s.log.Error("import not removed", "volume", name, "err", abortErr)
			}
		}
	}()
	for {
		f, err := parts.next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return imp.Commit(ctx)
		case err != nil:
			return Volume{}, fmt.Errorf("import %q: %w", name, err)
		case f.Data == nil:
			err = imp.Zero(f.Offset, f.Length)
		default:
			err = imp.WriteAt(f.Data, f.Offset)
		}
		if err != nil {
			return Volume{}, fmt.Errorf("import %q: %w", name, err)
		}
		progress(f.Offset+f.Length, sizeBytes)
	}
}

// export sends all data, or with Since only what may differ from that, zeros included.
func (s *Server) export(w http.ResponseWriter, r *http.Request, req exporting) {
	release, err := s.takeStream(r)
	if err != nil {
		s.fail(w, r, err)
		return
	}
	defer release()
	name := req.Name
	src, err := s.service.OpenSource(r.Context(), req.Kind, name)
	if err != nil {
		s.fail(w, r, err)
		return
	}
	defer func() {
		if err := src.Close(); err != nil {
			s.log.Error("export not closed", "volume", name, "err", err)
		}
	}()
	w.Header().Set("Content-Type", exportData.content)
	out, err := NewStreamWriter(w, src.Size())
	if err != nil {
		return // the client has closed the connection
	}
	err = s.attached(r, exportData.job, errClientGone, func(ctx context.Context, j *job.Job) (Result, error) {
		part := sender{out: out, src: src, buf: make([]byte, MaxFrameData), progress: j.Progress}
		if req.Since != "" {
			err = s.sendSince(ctx, &part, name, req.Since)
		} else {
			err = part.send(ctx, 0, src.Size())
		}
		if err == nil {
			err = out.End()
		}
		if errors.Is(err, scstore.ErrClosed) && ctx.Err() == nil { // the code "closed" would say that the host is stopping
			err = scstore.Hint(fmt.Errorf("the volume was closed on this host, for example by a move: %w", scstore.ErrBusy),
				"export it again")
		}
		if err != nil {
			err = fmt.Errorf("export %q: %w", name, err)
		}
		return Result{}, err
	})
	if err != nil {
		_ = out.Abort(err) // if the client caused the error, this fails too
	}
}

// sendSince writes what may differ from an older snapshot.
func (s *Server) sendSince(ctx context.Context, to *sender, name, since string) error {
	for next, more := int64(0), true; more; {
		d, err := s.service.Diff(ctx, name, since, next)
		if err != nil {
			return err
		}
		for _, r := range d.Ranges {
			end := min(r.OffsetBytes+r.LengthBytes, to.src.Size())
			if err := to.out.Zero(r.OffsetBytes, end-r.OffsetBytes); err != nil { // the data replace these zeros
				return err
			}
			if err := to.send(ctx, r.OffsetBytes, end); err != nil {
				return err
			}
		}
		next, more = d.NextBytes, d.NextBytes != 0
	}
	return nil
}

// sender writes the data of a source.
type sender struct {
	out      *StreamWriter
	src      Source
	buf      []byte
	progress func(done, total int64)
}

// send writes the data between two offsets, without holes, in order.
func (s *sender) send(ctx context.Context, off, end int64) error {
	var ranges []scstore.Range
	for off < end {
		var err error
		ranges, err = s.src.Status(off, end-off, ranges[:0])
		if err != nil {
			return err
		}
		for _, rg := range ranges {
			off += rg.Length
			if rg.State == scstore.RangeHole {
				continue
			}
			if err := s.sendRange(ctx, rg); err != nil {
				return err
			}
		}
	}
	return nil
}

// sendRange writes one range of data. It skips parts that have become holes since.
func (s *sender) sendRange(ctx context.Context, rg scstore.Range) error {
	var holes []scstore.Range
	for off, end := rg.Offset, rg.Offset+rg.Length; off < end; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		p := s.buf[:min(int64(len(s.buf)), end-off)]
		var err error
		if holes, err = s.src.ReadAt(p, off, holes[:0]); err != nil {
			return err
		}
		at := off
		for _, h := range holes {
			if err := s.out.Data(p[at-off:h.Offset-off], at); err != nil {
				return err
			}
			at = h.Offset + h.Length
		}
		if err := s.out.Data(p[at-off:], at); err != nil {
			return err
		}
		off += int64(len(p))
		s.progress(off, s.src.Size())
	}
	return nil
}

// dataHeader has an upper bound of the bytes of an import that are not zeros. Earlier releases ignore it.
const dataHeader = "Scstore-Data-Bytes"

type dataBytesKey struct{}

// WithImportDataBytes announces that an import has at most so many bytes besides zeros, and that its source is complete. The
// host then reserves their space, and purges its trash for them if necessary.
func WithImportDataBytes(ctx context.Context, bytes int64) context.Context {
	return context.WithValue(ctx, dataBytesKey{}, bytes)
}

// ImportDataBytes returns what WithImportDataBytes has announced, or 0.
func ImportDataBytes(ctx context.Context) int64 {
	bytes, _ := ctx.Value(dataBytesKey{}).(int64)
	return bytes
}
