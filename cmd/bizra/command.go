package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/userfile"
)

// onNode returns the RunE of a command that uses a node.
func (opts *clientOptions) onNode(
	run func(cmd *cobra.Command, region *client.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		region, err := opts.dial(cmd, readRetriesMax)
		if err != nil {
			return err
		}
		return run(cmd, region, args)
	}
}

// reads returns the RunE of a command that reads something from a node and prints it.
func reads[T any](
	node *clientOptions,
	read func(cmd *cobra.Command, region *client.Client, args []string) (T, error), table func(io.Writer, T),
) func(*cobra.Command, []string) error {
	return node.onNode(func(cmd *cobra.Command, region *client.Client, args []string) error {
		v, err := read(cmd, region, args)
		if err != nil {
			return err
		}
		return show(cmd, v, func(w io.Writer) { table(w, v) })
	})
}

// shows is reads for a client method without parameters.
func shows[T any](
	node *clientOptions, read func(*client.Client, context.Context) (T, error), table func(io.Writer, T),
) func(*cobra.Command, []string) error {
	return reads(node, func(cmd *cobra.Command, region *client.Client, _ []string) (T, error) {
		return read(region, cmd.Context())
	}, table)
}

func (opts *clientOptions) addReadFlags(cmd *cobra.Command) *cobra.Command {
	opts.addNodeFlag(cmd)
	cmd.Flags().BoolVar(&opts.stale, "stale", false,
		"read the node's own data, which may be old, without asking the region's leader")
	return cmd
}

// addPageFlags adds the flags of a list. Without --limit, the command reads all pages.
func addPageFlags(cmd *cobra.Command, limit *int) {
	addLimitFlag(cmd, limit, fmt.Sprintf("maximum number to print, 1 to %d (default: all)", wire.PageItemsMax))
}

func addLimitFlag(cmd *cobra.Command, limit *int, usage string) {
	cmd.Flags().IntVar(limit, "limit", 0, usage)
	restrict(cmd, "limit", limit, fmt.Sprintf("it must be from 1 to %d", wire.PageItemsMax),
		between(0, wire.PageItemsMax))
}

// eachPage reads the page that begins at a cursor. Without --limit, it also reads the following pages, until read
// returns the zero cursor.
func eachPage[Cursor comparable](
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

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// ifNotFound replaces an error that matches [wire.ErrNotFound] by one that tells the user what to do.
func ifNotFound(err error, format string, args ...any) error {
	// A node that has pruned cannot know that something never existed, and its own advice is better.
	if problem, ok := errors.AsType[*wire.Problem](err); ok && problem.FirstEntry > 0 {
		return err
	}
	if errors.Is(err, wire.ErrNotFound) {
		return fmt.Errorf(format, args...)
	}
	return err
}

// openInput opens a file on the command line, or standard input for "-".
func openInput(cmd *cobra.Command, path string) (io.ReadCloser, error) {
	if path == "-" {
		return io.NopCloser(cmd.InOrStdin()), nil
	}
	return os.Open(path) //nolint:gosec // the file on the command line
}

// readBounded reads a file on the command line, or standard input for "-". what and hint are for errors.
func readBounded(cmd *cobra.Command, path string, bytesMax int64, what, hint string) ([]byte, error) {
	if path == "-" {
		return userfile.ReadAll(cmd.InOrStdin(), path, bytesMax, what)
	}
	return userfile.Read(path, bytesMax, what, hint)
}
