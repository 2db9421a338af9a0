package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"unicode/utf8"

	"scstore"
)

// CreateVM creates a virtual machine, stopped, and its disks.
func (c *Client) CreateVM(ctx context.Context, req CreateVM) (VM, error) {
	return call[VM](ctx, c, http.MethodPost, "/v1/vms", req)
}

// VMs lists the virtual machines.
func (c *Client) VMs(ctx context.Context) ([]VM, error) {
	list, err := call[VMList](ctx, c, http.MethodGet, "/v1/vms", nil)
	return list.VMs, err
}

// VM describes a virtual machine.
func (c *Client) VM(ctx context.Context, name string) (VM, error) {
	return callVM[VM](ctx, c, http.MethodGet, name, "")
}

// VMHistory returns the latest moves of a virtual machine.
func (c *Client) VMHistory(ctx context.Context, name string) (VMHistory, error) {
	return callVM[VMHistory](ctx, c, http.MethodGet, name, "/history")
}

// StartVM starts a virtual machine.
func (c *Client) StartVM(ctx context.Context, name string) (VM, error) {
	return callVM[VM](ctx, c, http.MethodPost, name, "/start")
}

// PauseVM stops the processors of a guest.
func (c *Client) PauseVM(ctx context.Context, name string) (VM, error) {
	return callVM[VM](ctx, c, http.MethodPost, name, "/pause")
}

// StopVM shuts a virtual machine down, or cuts its power.
func (c *Client) StopVM(ctx context.Context, name string, force bool) (VM, error) {
	return callVM[VM](ctx, c, http.MethodPost, name, "/stop?"+RemoveOptions{Force: force}.query())
}

// RestartVM stops a virtual machine as StopVM does, and starts it.
func (c *Client) RestartVM(ctx context.Context, name string, force bool) (VM, error) {
	return callVM[VM](ctx, c, http.MethodPost, name, "/restart?"+RemoveOptions{Force: force}.query())
}

// RemoveVM removes a virtual machine.
func (c *Client) RemoveVM(ctx context.Context, name string, o RemoveOptions) (VMRemoval, error) {
	return callVM[VMRemoval](ctx, c, http.MethodDelete, name, "?"+o.query())
}

// MigrateVM moves a virtual machine with its disks to another host. progress, in bytes, may
// be nil.
func (c *Client) MigrateVM(ctx context.Context, name string, req Migrate, progress func(done, total int64)) (Migration, error) {
	return followVM(ctx, c, name, "/migrate", req, progress, func(l Line) *Migration { return l.Migration })
}

// followVM runs a job for a virtual machine, and returns its result.
func followVM[T any](ctx context.Context, c *Client, name, rest string, req any, progress func(done, total int64), result func(Line) *T) (none T, err error) {
	path, err := vmPath(name)
	if err != nil {
		return none, err
	}
	return followTo(ctx, c, path+rest, req, progress, result)
}

// Console attaches to the serial console of a virtual machine. Its recent output comes first.
func (c *Client) Console(ctx context.Context, name string) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, name, "/console")
}

// upgrade returns the connection of a request for a path below that of a virtual machine.
func (c *Client) upgrade(ctx context.Context, name, rest string) (io.ReadWriteCloser, error) {
	path, err := vmPath(name)
	if err != nil {
		return nil, err
	}
	resp, err := c.send(ctx, http.MethodGet, path+rest, nil)
	if err != nil {
		return nil, err
	}
	line, ok := resp.Body.(*livingBody).ReadCloser.(io.ReadWriter)
	if !ok || resp.StatusCode != http.StatusSwitchingProtocols {
		drainClose(resp.Body)
		return nil, fmt.Errorf("%s does not open a console: %w", c.addr, scstore.ErrVersion)
	}
	return struct {
		io.ReadWriter
		io.Closer
	}{line, resp.Body}, nil
}

// Offers describes the hypervisor of the host.
func (c *Client) Offers(ctx context.Context) (Offers, error) {
	return call[Offers](ctx, c, http.MethodGet, "/v1/offers", nil)
}

// FitVM returns an error if a virtual machine could not run at the host.
func (c *Client) FitVM(ctx context.Context, needs VMNeeds) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/v1/fit", needs)
	return err
}

// Evacuate moves the virtual machines away from a place. Those that stay are no error of the call: see
// Evacuation.Err. progress, in bytes, may be nil.
func (c *Client) Evacuate(ctx context.Context, req Evacuate, progress func(done, total int64)) (Evacuation, error) {
	return followTo(ctx, c, "/v1/evacuate", req, progress, func(l Line) *Evacuation { return l.Evacuation })
}

// vmPath returns the URL path of a virtual machine.
func vmPath(name string) (string, error) {
	if name == "" {
		return "", fmt.Errorf("the virtual machine's name is empty: %w", scstore.ErrInvalid)
	}
	if !utf8.ValidString(name) {
		return "", notText()
	}
	return "/v1/vms/" + pathSegment(name), nil
}

// callVM calls a path below that of a virtual machine.
func callVM[T any](ctx context.Context, c *Client, method, name, rest string) (T, error) {
	path, err := vmPath(name)
	if err != nil {
		var zero T
		return zero, err
	}
	return call[T](ctx, c, method, path+rest, nil)
}
