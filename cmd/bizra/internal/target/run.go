package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// OnNode returns the RunE of a command that uses a node.
func (opts *Options) OnNode(
	run func(cmd *cobra.Command, region *client.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		region, err := opts.Dial(cmd, ReadRetriesMax)
		if err != nil {
			return err
		}
		return run(cmd, region, args)
	}
}

// ReadAndShow returns the RunE of a command that reads something from a node and prints it.
func ReadAndShow[T any](
	node *Options,
	read func(cmd *cobra.Command, region *client.Client, args []string) (T, error), table func(io.Writer, T),
) func(*cobra.Command, []string) error {
	return node.OnNode(func(cmd *cobra.Command, region *client.Client, args []string) error {
		v, err := read(cmd, region, args)
		if err != nil {
			return err
		}
		return cli.Show(cmd, v, func(w io.Writer) { table(w, v) })
	})
}

// GetAndShow is [ReadAndShow] for a client method without parameters.
func GetAndShow[T any](
	node *Options, read func(*client.Client, context.Context) (T, error), table func(io.Writer, T),
) func(*cobra.Command, []string) error {
	return ReadAndShow(node, func(cmd *cobra.Command, region *client.Client, _ []string) (T, error) {
		return read(region, cmd.Context())
	}, table)
}

// AddReadFlags is [Options.AddNodeFlag] for a read, which also has --stale. It returns cmd.
func (opts *Options) AddReadFlags(cmd *cobra.Command) *cobra.Command {
	opts.AddNodeFlag(cmd)
	cmd.Flags().BoolVar(&opts.Stale, "stale", false,
		"read the node's local data without contacting the leader; results may be out of date")
	return cmd
}

// IsListening reports whether something listens at the address of the command's node. It tries only once.
func (opts *Options) IsListening(cmd *cobra.Command) bool {
	// Another node at the default address must not stand in for this machine's server.
	if stoppedServer() != nil {
		return false
	}

	region, err := opts.DialWith(cmd, client.Config{RetriesMax: NoRetries, AttemptTimeout: AttemptTimeout})
	if err != nil {
		return false
	}
	defer region.Close()

	_, err = region.Status(cmd.Context())
	return !IsUnreachable(err)
}

// ConfirmCurrent returns an error unless a node has everything that its region has committed. Call it before a read
// that the node serves from its own data, such as a search: a node that is cut off would return an old list.
func ConfirmCurrent(cmd *cobra.Command, region *client.Client) error {
	if err := checkCurrent(cmd.Context(), region); err != nil {
		return fmt.Errorf("the result may be incomplete because %w; run `bizra status`, or try another node", err)
	}
	return nil
}

func checkCurrent(ctx context.Context, region *client.Client) error {
	readCtx, cancelRead := context.WithTimeout(ctx, confirmTimeout)
	defer cancelRead()

	// Every role may do this linearizable read. A client of several nodes leaves one that fails it.
	_, readErr := region.Policy(readCtx)
	problem, isProblem := errors.AsType[*wire.Problem](readErr)
	isUnavailable := errors.Is(readErr, context.DeadlineExceeded) || isProblem && problem.Temporary()
	if readErr != nil && !isUnavailable {
		return readErr
	}

	statusCtx, cancelStatus := context.WithTimeout(ctx, AttemptTimeout)
	defer cancelStatus()

	// The status says why the read failed. And a region that has lost entries confirms reads, but is not ready.
	switch status, err := region.Status(statusCtx); {
	case err != nil:
		return cmp.Or(readErr, err)
	case status.ReasonCode == "no-leader":
		return fmt.Errorf("region %s has no leader", status.Region)
	case !status.Ready:
		return errors.New(status.Reason)
	case isProblem:
		return fmt.Errorf("%s cannot confirm that it is up to date: %w", status.Node, problem)
	case readErr != nil:
		return fmt.Errorf("the leader of region %s is not responding to %s", status.Region, status.Node)
	}
	return nil
}

// confirmTimeout is longer than an election.
const confirmTimeout = 10 * time.Second

// ForEachPage reads the page that begins at a cursor. Without --limit, it also reads the following pages, until read
// returns the zero cursor.
func ForEachPage[Cursor comparable](
	limit int, from Cursor, read func(from Cursor, limit int) (next Cursor, err error),
) (err error) {
	var end Cursor
	for {
		from, err = read(from, limit)
		if err != nil || limit > 0 || from == end {
			return err
		}
	}
}

// IfNotFound replaces an error that matches [wire.ErrNotFound] by one that tells the user what to do.
func IfNotFound(err error, format string, args ...any) error {
	// A node that has pruned cannot know that something never existed, and its own advice is better.
	if problem, ok := errors.AsType[*wire.Problem](err); ok && problem.FirstEntry > 0 {
		return err
	}
	if errors.Is(err, wire.ErrNotFound) {
		return fmt.Errorf(format, args...)
	}
	return err
}

// SessionNotFound is [IfNotFound] for a session.
func SessionNotFound(id string, err error) error {
	return IfNotFound(err, "session %q not found: run `bizra session list` to see the region's sessions. If its first "+
		"call was held or denied, `bizra log --session %s` shows that call", id, format.Shell(id))
}
