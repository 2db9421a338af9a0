package logclient

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/receipt"
	"scstore/internal/base/retry"
)

// giveReceipt tells the caller the id of a command that changes the tree of names. Other commands are only steps towards that.
func giveReceipt(ctx context.Context, command meta.Command) error {
	switch command.Op.(type) {
	case meta.Make, meta.Link, meta.Unlink, meta.Rename, meta.SetAttr, meta.SetXattr, meta.RemoveXattr:
		return receipt.Give(ctx, receipt.Receipt{Session: command.ID.Client, Number: command.ID.Seq})
	}
	return nil
}

// Redeem returns what has become of a command of an earlier process. It proposes another command under the same id, which the tree
// always refuses. Whichever of the two the log gets first gives both their result, so the original cannot take effect later.
// Errors: ErrIndeterminate if the log has forgotten the result; ErrNoMajority.
func (c *Client) Redeem(ctx context.Context, r receipt.Receipt) (receipt.Outcome, error) {
	refused := meta.Link{Folder: scstore.RootFolder, Name: "root", ID: scstore.RootFolder} // a folder cannot have a second name
	command := meta.Command{ID: meta.CommandID{Client: r.Session, Seq: r.Number}, Op: refused}
	var result meta.Result
	unanswered := func(err error) bool { return result.Code == 0 && retry.Passing(err) }
	err := retry.Do(ctx, retry.Leader(uint64(meta.GroupNamespace)), unanswered, func(ctx context.Context) (err error) {
		result, _, err = c.sendUntilKnown(ctx, meta.GroupNamespace, command, c.raft.Propose)
		return err
	})
	switch result.Code {
	case 0:
		return receipt.Unknown, err
	case meta.CodeSessionExpired:
		return receipt.Unknown, fmt.Errorf("the log no longer knows the result of an interrupted call: %w", scstore.ErrIndeterminate)
	case meta.CodeOK:
		return receipt.Applied, nil
	default:
		return receipt.Void, nil
	}
}
