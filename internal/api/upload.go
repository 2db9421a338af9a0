package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"scstore"
	"scstore/internal/api/job"
)

// uploadPatience is how long the client of an upload may send nothing.
const uploadPatience = 2 * time.Minute

// Upload is a file that a client sends unchanged, to become an image.
type Upload struct {
	io.Reader
	SizeBytes int64  // -1: unknown
	Tenant    string // uploads with the same text share a limit
	// Begin starts the image, once the size of the disk is known.
	Begin func(sizeBytes int64) (Import, error)
}

// Unpacker turns uploaded files into images.
type Unpacker interface {
	// Unpack finds the disk in a file and commits it as an image. After an error there is no image. Errors: ErrInvalid,
	// ErrNoSpace, ErrBusy, and those of Upload.Begin.
	Unpack(ctx context.Context, u Upload) (Volume, error)
}

var uploadFile = declare(op[importing, Volume]{
	id: "UploadImage", route: "PUT /v1/images/{name}/file", rule: need(operator, InName), job: "import", plain: true, created: true, upload: true,
	unaudited: "the service's Import is",
	summary:   "Creates an image from the request's body: an ISO or a disk in the format raw, qcow2, VMDK, VDI, VHD or VHDX, which may be compressed or in a tar archive.",
})

// errUploadCancelled ends an upload whose client has hung up, because that is how a browser cancels one.
var errUploadCancelled = fmt.Errorf("the client has ended the upload: %w", context.Canceled)

func (s *Server) uploadImage(w http.ResponseWriter, r *http.Request, req importing) {
	w.Header().Set("Connection", "close")
	control := http.NewResponseController(w)
	_ = control.EnableFullDuplex() // without it, a refusal only comes later
	defer discardRest(control, r)
	release, err := s.takeStream(r)
	if err != nil {
		s.fail(w, r, err)
		return
	}
	defer release()
	var v Volume
	err = s.attached(r, uploadFile.job, errUploadCancelled, func(ctx context.Context, j *job.Job) (_ Result, err error) {
		if s.unpacker == nil {
			return Result{}, fmt.Errorf("this server accepts no uploads: %w", scstore.ErrNotFound)
		}
		body := &uploadBody{ctx: ctx, request: r, control: control, progress: j.Progress}
		defer context.AfterFunc(ctx, func() { body.waitUntil(time.Now()) })()
		v, err = s.unpacker.Unpack(ctx, Upload{
			Reader: body, SizeBytes: r.ContentLength, Tenant: tenantOf(ctx),
			Begin: func(sizeBytes int64) (Import, error) {
				return s.service.BeginImport(ctx, req.Name, req.Beside, sizeBytes)
			},
		})
		if err != nil {
			return Result{}, fmt.Errorf("upload %q: %w", req.Name, err)
		}
		return Result{Volume: &v}, nil
	})
	s.reply(w, r, uploadFile.status(), v, err)
}

// discardRest sends the response, and reads on for a while. A browser whose connection is closed while it is still sending
// drops the response, and sends the file again.
func discardRest(control *http.ResponseController, r *http.Request) {
	if control.Flush() == nil && control.SetReadDeadline(time.Now().Add(bodyTimeout)) == nil {
		_, _ = io.Copy(io.Discard, r.Body) // the client may leave at any time
	}
}

// uploadBody reads a request's body and reports the progress. It fails if the client is silent or the job is cancelled.
type uploadBody struct {
	ctx       context.Context
	request   *http.Request
	control   *http.ResponseController
	progress  progress
	doneBytes int64
}

func (b *uploadBody) waitUntil(t time.Time) {
	_ = b.control.SetReadDeadline(t) // it only fails on a closed connection, which the next read reports
}

// Read never returns io.ErrUnexpectedEOF, which a caller could take for the end of a short file.
func (b *uploadBody) Read(p []byte) (int, error) {
	b.waitUntil(time.Now().Add(uploadPatience))
	defer b.waitUntil(time.Time{}) // converting the file may take longer
	if b.ctx.Err() != nil {
		return 0, context.Cause(b.ctx)
	}
	n, err := b.request.Body.Read(p)
	b.doneBytes += int64(n)
	b.progress(b.doneBytes, max(b.request.ContentLength, 0))
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("the connection ended after %d bytes: %v: %w", b.doneBytes, err, scstore.ErrUnreachable)
	}
	return n, err
}
