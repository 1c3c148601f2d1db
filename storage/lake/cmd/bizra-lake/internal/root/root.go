// Package root implements the commands of bizra-lake. It reads flags and prints results; package lake does the work.
package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/bizra/bizra/internal/flagvalue"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/lake"
	"github.com/bizra/bizra/storage/lake/table"
	"github.com/bizra/bizra/storage/userfile"
)

const (
	nodeDefault = "http://127.0.0.1:8420"
	retriesMax  = 5 // of a request; few, so that the user soon sees that no node runs
)

// command has the flags and streams of one run.
type command struct {
	lake.Config

	version     string
	out, errOut io.Writer

	nodes      []string
	backup     string
	federation string
	options    []string
	every      time.Duration
	metrics    string
	only       string // the value of --table
}

// Run runs the program with these arguments and streams, prints any error, and returns the exit code.
func Run(ctx context.Context, version string, args []string, out, errOut io.Writer) int {
	c := &command{version: version, out: out, errOut: errOut}
	root := c.commands()
	root.SetArgs(args)
	root.SetOut(out)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return 0
	}

	fmt.Fprintln(errOut, "bizra-lake:", err)
	switch {
	case usage.Is(err), !cmd.SilenceUsage, cmd == root:
		return 2
	case errors.Is(err, lake.ErrInvalid), errors.Is(err, lake.ErrOtherLedger), errors.Is(err, audit.ErrInvalid):
		return 3
	}

	return 1
}

// NewCmdRoot returns `bizra-lake` with its subcommands, for the reference manual. Use [Run] to run it.
func NewCmdRoot(version string) *cobra.Command { return (&command{version: version}).commands() }

// commands returns the tree of commands, whose flags set the fields of c.
func (c *command) commands() *cobra.Command {
	root := &cobra.Command{
		Use:           "bizra-lake",
		Version:       c.version,
		SilenceErrors: true,
		SilenceUsage:  true,
		Long: `bizra-lake exports a region's ledger to an Apache Iceberg table that DuckDB and Spark can query.

LAKE is a directory, s3://bucket/prefix, or the HTTP(S) URL of a REST catalog.
Exit codes: 0 success, 1 failure, 2 usage error, 3 invalid table or ledger.`,
	}

	export := &cobra.Command{
		Use:   "export LAKE",
		Short: "Export a region's attested entries to its table",
		RunE:  c.with(c.export),
		Long: `Verify the entries of a node or backup against their certificate, and append new entries to the
table LAKE/FEDERATION/REGION. The export is safe to interrupt at any time.

Anyone who can read the lake can read every entry.`,
		Example: "  bizra-lake export lake\n" +
			"  bizra-lake export s3://audit/lake --federation federation.json --every 1m",
	}

	verify := &cobra.Command{
		Use:   "verify LAKE --federation FILE",
		Short: "Verify that no rows were deleted, added or modified",
		RunE:  c.with(c.verify),
		Long: `Verify the certificate, Merkle root and every column of each table in the federation, and report
the first row that differs.

With --node or --backup, the command also reports how far behind the table is and can identify any
modified entry.`,
		Example: "  bizra-lake verify lake --federation ~/.bizra-dev/federation.json",
	}

	root.AddCommand(export, verify)
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		return usage.Mark(flagvalue.CleanCommandLine(cmd.Use, cmd.Flags(), args))
	}

	f := root.PersistentFlags()
	f.StringSliceVar(&c.nodes, "node", nil,
		"URL of one or more nodes in the same region (default for export: $BIZRA_NODE, "+
			"then the \"bizra up\" service, then "+nodeDefault+")")
	f.StringVar(&c.backup, "backup", "", "backup directory to read instead of a node")
	f.StringVar(&c.federation, "federation", "",
		"path to a trusted federation document; if omitted, the first export trusts the node")
	f.StringArrayVar(&c.options, "option", nil,
		"object store or catalog property as KEY=VALUE, such as s3.endpoint=http://127.0.0.1:8333 (can be repeated)")
	f.StringVar(&c.Token, "token", "",
		"token with the reader role, from \"bizra access token\" (default: $BIZRA_TOKEN)")
	root.MarkFlagsMutuallyExclusive("node", "backup")

	f = export.Flags()
	f.DurationVar(&c.every, "every", 0, "repeat the export at this interval until stopped")
	f.StringVar(&c.metrics, "metrics", "",
		"address to serve Prometheus metrics on, such as 127.0.0.1:9464 (requires --every)")

	verify.Flags().StringVar(&c.only, "table", "", "verify only this table, such as eu")
	verify.Flags().BoolVar(&c.Moved, "moved", false,
		"verify the files of a copied or moved lake (query engines must also be told that it has moved)")
	return root
}

// with checks the options, and opens what they name before it runs a command.
func (c *command) with(do func(ctx context.Context, location string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) (err error) {
		cmd.SilenceUsage = true // later errors are not those of the command line
		exports := cmd.Name() == "export"
		given := cmd.Flags().Changed
		switch {
		case len(args) != 1:
			return usage.Errorf("specify exactly one lake: a directory, s3://bucket/prefix, or a REST catalog URL")
		case c.federation == "" && (given("federation") || !exports):
			return usage.Errorf("--federation is missing or empty: pass the path to a trusted federation document")
		case c.every < time.Second && (given("every") || given("metrics")):
			return usage.Errorf("--every must be at least 1s and is required with --metrics")
		}

		options, err := c.lakeOptions()
		if err != nil {
			return err
		}

		if c.federation != "" {
			c.Document, err = userfile.ReadDocument(c.federation)
		}
		if err := cmp.Or(err, c.openSource(exports)); err != nil {
			return err
		}
		if c.Lake, err = table.Open(cmd.Context(), args[0], options); err != nil {
			return err
		}
		if f, ok := c.errOut.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
			// The next line of output overwrites the progress.
			c.Progress = func(done, total int64) { fmt.Fprintf(f, "\x1b[K%d of %d entries\r", done, total) }
		}
		return do(cmd.Context(), args[0])
	}
}

// lakeOptions parses the values of --option.
func (c *command) lakeOptions() (map[string]string, error) {
	options := map[string]string{}
	for _, o := range c.options {
		key, value, ok := strings.Cut(o, "=")
		options[key] = value
		if !ok {
			return nil, usage.Errorf("each --option must be KEY=VALUE")
		}
	}

	return options, nil
}

func (c *command) openSource(needed bool) (err error) {
	c.Token = cmp.Or(c.Token, os.Getenv("BIZRA_TOKEN"))
	if c.backup != "" {
		c.Source = backup.Dir(c.backup)
		_, err = os.Stat(c.backup)
		return err
	}

	if c.nodes == nil && needed {
		if c.nodes, err = defaultNodes(); err != nil {
			return usage.Mark(err)
		}
	}

	if c.nodes != nil {
		c.Source, err = client.New(client.Config{
			URLs:       c.nodes,
			RetriesMax: retriesMax,
			Stale:      true,
			UserAgent:  "bizra-lake/" + c.version,
			Token:      c.Token,
		})
	}

	return usage.Mark(err)
}

// defaultNodes returns the nodes for an export without --node. It fails if something names a region that it cannot
// reach, because it would otherwise export another one.
func defaultNodes() ([]string, error) {
	const advice = "specify a node in that region with --node and a reader token with --token"

	if named, isSet := os.LookupEnv("BIZRA_NODE"); isSet {
		if named == "" {
			return nil, errors.New("BIZRA_NODE is empty: set it to the URL of a node, or unset it")
		}
		return strings.Split(named, ","), nil
	}
	for _, variable := range []string{"BIZRA_INVITATION", "BIZRA_CONTEXT"} {
		if value, isSet := os.LookupEnv(variable); isSet && value != "none" {
			return nil, fmt.Errorf("bizra-lake cannot use %s: %s", variable, advice)
		}
	}

	home, homeErr := userhome.Dir()
	has := func(name string) bool {
		_, err := os.Lstat(filepath.Join(home, name))
		return homeErr == nil && err == nil
	}

	switch {
	case has(filepath.Join("contexts", ".current")) && os.Getenv("BIZRA_CONTEXT") != "none":
		return nil, errors.New("bizra-lake cannot use your login: " + advice +
			". For this machine's agents, set BIZRA_CONTEXT=none")
	case has(userhome.FileSocket), has(userhome.FileServiceLock): // also if the service has stopped
		return []string{"unix://" + filepath.Join(home, userhome.FileSocket)}, nil
	default:
		return []string{nodeDefault}, nil
	}
}
