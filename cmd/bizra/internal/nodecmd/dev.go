package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/dev"
	"github.com/bizra/bizra/protocol/federation"
)

const trafficPause = 5 * time.Second

type devOptions struct {
	traffic bool
	tree    bool
	regions int
	dir     string
	http    string
	voters  int
	log     string

	constitution string
}

// NewCmdDev returns `bizra dev`.
func NewCmdDev() *cobra.Command {
	opts := &devOptions{}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local four-region federation for development",
		Args:  cli.ExactArgs(),
		Long: `Run a development federation in a single process, and print commands to try. Each region is a
Raft cluster with a compute market. The regions attest each other's ledgers, and a federation of
four tolerates one Byzantine or unavailable region.

While it runs, you are logged in as the operator and approver of every region. Commands use this
login only if nothing else selects a region. After "bizra up" or "bizra login", or with --data-dir,
paste the "export" line that the command prints. Your agent and your approvals are recorded under
your user name. You are in team finance, which approves the example's large refunds.

With --constitution, every region adopts your rules at startup, and keeps them across restarts. Two
settings are added to yours: unknown agents can register, and the example agent can report prompt
injections (unless your "finders" list is full).

With --tree, two child federations, east and west, anchor their ledgers in region a. They have one
voter per region.

Data, keys and ports are preserved across restarts. To start over, delete the data directory.

Do not use this federation in production. Unknown agents are registered on their first accepted
proof, any local process can read the ledger, and any local node can join as a read replica.`,
		Example: `  bizra dev
  bizra dev --traffic                            # with example agents
  bizra dev --constitution policy.yaml           # with your own rules
  bizra dev --tree                               # a parent and two children
  bizra dev --regions 1 --voters 1 --data-dir ./small`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.constitution, "constitution", "",
		"YAML constitution `file` to apply in all regions (default: keep the active constitution)")
	cmd.Flags().BoolVar(&opts.traffic, "traffic", false,
		"generate sample traffic for an hour with example agents and a read replica")
	cmd.Flags().BoolVar(&opts.tree, "tree", false,
		"also run two child federations; a new parent defaults to one voter per region")
	cmd.Flags().IntVar(&opts.regions, "regions", 4, "number of regions (named a, b, c and so on)")
	option.Restrict(cmd, "regions", &opts.regions, "must be between 1 and 26", option.Between(1, dev.RegionsMax))
	option.AddVoters(cmd, &opts.voters, "number of voters per region: 1, 3 or 5")
	cmd.Flags().StringVar(&opts.dir, "data-dir", "", "data directory (default: ~/"+homedir.DevDir+")")
	cmd.Flags().StringVar(&opts.http, "http", "",
		"HTTP address of the first node; other nodes use the following ports (default: "+daemon.HTTPDefault+
			", or the next free port)")
	option.Restrict(cmd, "http", &opts.http,
		"must be HOST:PORT, such as "+daemon.HTTPDefault, isHostPort)
	option.AddLogLevel(cmd, &opts.log, "error") // Raft's messages would hide the commands that the user tries
	return cmd
}

func isHostPort(address string) bool {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil
}

func (opts *devOptions) run(cmd *cobra.Command, _ []string) (err error) {
	var level slog.LevelVar
	level.Set(option.LogLevel(opts.log))
	cfg := dev.Config{
		Dir:      opts.dir,
		HTTP:     opts.http,
		Tree:     opts.tree,
		Visitors: opts.traffic,
		Version:  cli.Version(cmd),
		User:     settings.PlainName(cmp.Or(os.Getenv("USER"), settings.UserName())),
		Log:      cli.NewLogger(cmd, &level),
	}
	if cfg.Dir == "" {
		user, err := os.UserHomeDir()
		if err != nil {
			return fmt.Errorf("%w: specify a directory with --data-dir", err)
		}
		cfg.Dir = filepath.Join(user, homedir.DevDir)
	}

	// The printed commands must work in any directory.
	if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil {
		return err
	}
	if opts.constitution != "" {
		cfg.Constitution, err = rulefile.ReadReplacement(cmd, opts.constitution, rulefile.DefaultConstitution())
		if err != nil {
			return err
		}
	}
	if cfg.Document, err = opts.openDev(cmd, cfg.Dir); err != nil {
		return err
	}
	if !netutil.IsLocal(cfg.HTTP) {
		cli.Note(cmd, "bizra: anyone who can reach %s can read the ledger and submit proofs", cfg.HTTP)
	}

	fed, err := dev.Start(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	defer func() {
		if !option.IsGiven(cmd, "log-level") {
			level.Set(slog.LevelError + 1) // the nodes that still run would complain about those that have stopped
		}
		err = errors.Join(err, fed.Close())
		if err == nil && !cli.WantsJSON(cmd) {
			cli.Note(cmd, "Stopped. Data is preserved in %s.", format.Tilde(cfg.Dir))
		}
	}()

	if fed.Adopted && !cli.WantsJSON(cmd) {
		cli.Note(cmd, "The regions have adopted %s as their constitution.", opts.constitution)
		cli.Note(cmd, "Its hash includes the settings that `bizra dev` adds; see `bizra constitution show`.")
	}

	nodes, err := announceAll(cmd, fed)
	switch {
	case err != nil || cli.WantsJSON(cmd):
	case cfg.Tree:
		err = printTreeSteps(cmd, fed)
	default:
		err = opts.printFirstSteps(cmd, fed, cfg)
	}

	if err != nil {
		return err
	}
	if opts.traffic {
		stopTraffic := startTraffic(cmd, fed)
		defer stopTraffic()
	}

	onHangup := func() { cfg.Log.Warn("SIGHUP has no effect: `bizra dev` has no configuration to reload") }
	return waitUntilStopped(cmd, onHangup, nodes...)
}

// announceAll returns the nodes of a federation and its children, and prints where they listen.
func announceAll(cmd *cobra.Command, fed *dev.Federation) (nodes []*node.Node, err error) {
	out, isFile := terminal.File(cmd.OutOrStdout())
	forPerson := isFile && terminal.IsTerminal(out) && !cli.WantsJSON(cmd)

	for _, each := range append([]*dev.Federation{fed}, fed.Children...) {
		for _, n := range each.Nodes {
			nodes = append(nodes, n)

			// A script may need each node's address. A person needs one.
			if len(nodes) == 1 || !forPerson {
				announceErr := announceListening(cmd, each.NameOf(n.Name()), n)
				err = errors.Join(err, announceErr)
			}
		}
	}
	return nodes, err
}

// startTraffic runs the example agents until stop is called, or their time is over.
func startTraffic(cmd *cobra.Command, f *dev.Federation) (stop func()) {
	ctx, cancel := context.WithTimeout(cmd.Context(), dev.TrafficDuration)
	var agents sync.WaitGroup
	agents.Go(func() {
		say := func(sentence string) { cli.Note(cmd, "%s", sentence) }
		if err := f.RunTraffic(ctx, trafficPause, say); err != nil {
			cli.Note(cmd, "bizra: the example agents have stopped: %v", err)
		} else if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			cli.Note(cmd,
				"The example agents stopped after an hour to save disk space. The federation is still running.")
		}
	})
	return func() {
		cancel()
		agents.Wait()
	}
}

// openDev opens the federation in a directory, and creates it if there is none.
func (opts *devOptions) openDev(cmd *cobra.Command, dir string) (*federation.Document, error) {
	voters := opts.voters
	if opts.tree && !option.IsGiven(cmd, "voters") {
		voters = 1 // so that three federations are as light as one
	}

	doc, err := dev.Open(dir, opts.regions, voters)
	if err != nil {
		return nil, err
	}

	const differs = "--%s %d: the federation in %s was created with %d: omit the flag, use a different --data-dir, " +
		"or move the directory elsewhere"
	if has := len(doc.Regions); option.IsGiven(cmd, "regions") && opts.regions != has {
		return nil, usage.Errorf(differs, "regions", opts.regions, dir, has)
	}
	if has := len(doc.Regions[0].Voters); option.IsGiven(cmd, "voters") && opts.voters != has {
		return nil, usage.Errorf(differs, "voters", opts.voters, dir, has)
	}

	return doc, nil
}

// printFirstSteps prints commands that work when they are pasted.
func (opts *devOptions) printFirstSteps(cmd *cobra.Command, fed *dev.Federation, cfg dev.Config) error {
	session, err := fed.FreeSession(cmd.Context())
	if err != nil {
		return err
	}

	regions := len(cfg.Document.Regions)
	last := cfg.Document.Regions[regions-1].Name

	join := "bizra node --join " + fed.Nodes[0].Addresses()[0]
	// If other machines can reach the federation, a new read replica needs an invitation.
	if !netutil.IsLocal(cfg.HTTP) {
		join = "bizra invite read-replica --context " + format.Path(fed.LoginPath("a"))
	}

	agents := "Use --traffic to run example agents."
	if opts.traffic {
		agents = "Example agents are running, and a read replica is about to join. Watch them at " +
			fed.Nodes[0].HTTPAddress() + "/ledger and /network.\nThe pages show all data, including agent inputs, " +
			"without requiring sign-in.\nReview pending approvals at /approvals."
	}

	// A federation of one region has no other to choose.
	role := "You are the region's operator and approver."
	if regions > 1 {
		role = fmt.Sprintf("You are the operator and approver of every region. To use region %s, add --context %s.",
			last, format.Path(fed.LoginPath(last)))
	}

	_, err = fmt.Fprintf(cmd.OutOrStdout(), `
A federation of %[1]s is up, with %[2]s each. Data is stored in %[3]s.
To submit a proof and verify it, paste this into another terminal:

%[4]s  bizra session step %[5]s --command 'go test ./...'
  bizra bundle --session %[5]s --out %[5]s.json
  bizra verify %[5]s.json --federation %[6]s

Then run `+"`bizra ui`"+` there to approve calls in a browser. %[10]s/ shows the same pages without a key.
To join the federation as a peer, run this in a third terminal:

  %[7]s

%[8]s
%[9]s Press Ctrl-C to stop.
`,
		format.Count(regions, "region", "regions"), format.Count(len(fed.Nodes)/regions, "voter", "voters"),
		format.Tilde(cfg.Dir), loginSelectionLines(cmd, fed), session,
		format.Path(filepath.Join(cfg.Dir, datadir.FileDocument)), join, role, agents, fed.Nodes[0].HTTPAddress())
	return err
}

// loginSelectionLines returns the lines that make a terminal use the login for a federation's first region. There are
// none if commands choose it anyway, which they do only on a machine without another login or `bizra up`.
func loginSelectionLines(cmd *cobra.Command, fed *dev.Federation) string {
	path := fed.LoginPath("a")
	hasNode := os.Getenv(target.NodeEnv) != ""

	// The other terminal may lack this one's variables.
	if !hasNode && os.Getenv(target.ContextEnv) == "" && target.DefaultDevLogin(cmd) == path {
		return ""
	}

	lines := "  export " + target.ContextEnv + "=" + format.Path(path) + "\n"
	if hasNode {
		lines += "  unset " + target.NodeEnv + "\n"
	}
	return lines
}

// printTreeSteps prints the commands that lead from a step in a child to its check with the root's document.
func printTreeSteps(cmd *cobra.Command, root *dev.Federation) error {
	child := root.Children[0]
	session, err := child.FreeSession(cmd.Context())
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(cmd.OutOrStdout(), `
A tree is up: the root dev and its children east and west, with %[1]s each. Data is stored in %[2]s.
Open %[3]s/network for the root, and %[4]s/network for east.

Paste this into another terminal. It submits a proof in east and verifies it using only the root's document:

%[5]s  bizra session step %[6]s --command 'go test ./...' --wait root
  bizra bundle --session %[6]s --wait root --out %[6]s.json
  bizra verify %[6]s.json --federation %[7]s --ledger 'dev/a > east > east/a'
  bizra federation child list --context %[8]s

You are the operator and approver of every region. Press Ctrl-C to stop.
`,
		format.Count(len(root.Document.Regions), "region", "regions"), format.Tilde(root.Dir),
		root.Nodes[0].HTTPAddress(), child.Nodes[0].HTTPAddress(), loginSelectionLines(cmd, child), session,
		format.Path(filepath.Join(root.Dir, datadir.FileDocument)), format.Path(root.LoginPath("a")))
	return err
}
