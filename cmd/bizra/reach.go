package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/userdir"
)

// nodeDefault is the default address of a node's HTTP API.
const nodeDefault = "http://127.0.0.1:8420"

// tokenVariable is the environment variable with the token for the HTTP API.
const tokenVariable = "BIZRA_TOKEN" //nolint:gosec // the name, not a token

// How often a request is repeated if there is no decision. Reads fail soon, so that the user sees that no node runs.
// Submissions wait until an election is over.
const (
	noRetries        = -1 // 0 would mean the default of the client
	readRetriesMax   = 3
	submitRetriesMax = 12
	noticeablePause  = time.Second // tell the user when a retry waits this long
)

// clientOptions say how a command reaches a node. A command binds only the flags that it has.
type clientOptions struct {
	node  []string // nil without --node
	stale bool
	token string // without it, a client sends $BIZRA_TOKEN
	key   string // an agent's key file, with which it can also read its own entries
}

// addNodeFlag adds --node. It also wraps cmd.RunE, which must be set already, to give advice if no node answers.
func (opts *clientOptions) addNodeFlag(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&opts.node, "node", nil,
		"URL of a node, or of several nodes of one region, separated by commas (default: "+
			"$BIZRA_NODE, else the service of \"bizra up\", else "+nodeDefault+")")

	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		return opts.explained(err)
	}
}

// namedNodes returns the nodes in --node, otherwise those in $BIZRA_NODE, otherwise none.
func (opts *clientOptions) namedNodes() []string {
	if opts.node != nil {
		return opts.node
	}
	return strings.FieldsFunc(os.Getenv("BIZRA_NODE"), func(r rune) bool { return r == ',' })
}

// nodeOption returns --node as it is on the command line, or "". A suggested command needs it to reach the same node.
func (opts *clientOptions) nodeOption() string {
	if opts.node == nil {
		return ""
	}
	return " --node " + format.Shell(strings.Join(opts.namedNodes(), ","))
}

// targets returns the nodes that a command uses: those that the user named, otherwise the user's service, otherwise the
// default.
func (opts *clientOptions) targets() ([]string, error) {
	nodes := opts.namedNodes()
	if len(nodes) == 0 {
		nodes = []string{nodeDefault}
		if home, err := userdir.Find(); err == nil && home.Has(userdir.NodeSocket) {
			nodes = []string{home.URL()}
		}
	}

	for _, n := range nodes {
		switch {
		case strings.HasPrefix(n, "/") != isMultiaddr(nodes):
			return nil, usagef("--node: give either URLs or multiaddrs")
		case strings.HasPrefix(n, "http://"), strings.HasPrefix(n, "https://"), strings.HasPrefix(n, "unix://"):
		case strings.HasPrefix(n, "/"):
			if _, err := p2p.ParseAddress(n); err != nil {
				return nil, usagef("--node: %w", err)
			}
		default:
			return nil, usagef(
				"--node %q: it must be a URL such as %s, or a multiaddr such as /ip4/127.0.0.1/tcp/4420/p2p/12D3KooW…",
				n, nodeDefault)
		}
	}

	return nodes, nil
}

func isMultiaddr(nodes []string) bool { return strings.HasPrefix(nodes[0], "/") }

func userAgent() string { return "bizra/" + programVersion() }

// dial returns a client for the nodes on the command line. It is never closed, because the process ends with the
// command.
func (opts *clientOptions) dial(cmd *cobra.Command, retriesMax int) (*client.Client, error) {
	nodes, err := opts.targets()
	if err != nil {
		return nil, err
	}
	if isMultiaddr(nodes) {
		return nil, usagef(
			"--node %s: this command needs HTTP: give the node's URL, which `bizra node` prints when it starts",
			nodes[0])
	}

	cfg := client.Config{
		URLs:       nodes,
		RetriesMax: retriesMax,
		Stale:      opts.stale,
		UserAgent:  userAgent(),
		OnPause:    sayOnce(cmd),
		Token:      cmp.Or(opts.token, os.Getenv(tokenVariable)),
		Keys:       func() []pci.Signer { return opts.ownKeys(cmd, nodes) },
	}

	c, err := client.New(cfg)
	if err != nil {
		return nil, usage.Mark(err)
	}
	return c, nil
}

// ownKeys returns the key in --key, otherwise those of this machine's agents. Only the nodes that get their records may
// see tokens of these.
func (opts *clientOptions) ownKeys(cmd *cobra.Command, nodes []string) []pci.Signer {
	if opts.key != "" {
		key, err := openKey("key", opts.key, "")
		if err != nil {
			note(cmd, "%v", err)
			return nil
		}
		return []pci.Signer{key}
	}

	gov, err := userdir.OpenGovernor()
	if err != nil {
		return nil
	}

	isForeign := func(n string) bool { return !slices.Contains(gov.Config.Nodes, n) }
	if slices.ContainsFunc(nodes, isForeign) {
		return nil
	}
	return gov.Keys()
}

// dialChecked returns a client for submitting, which waits until an election is over. It fails soon if the address is
// wrong.
func (opts *clientOptions) dialChecked(cmd *cobra.Command) (*client.Client, error) {
	region, err := opts.dial(cmd, readRetriesMax)
	if err != nil {
		return nil, err
	}
	defer region.Close()
	if _, err := region.Status(cmd.Context()); err != nil {
		return nil, err
	}
	return opts.dial(cmd, submitRetriesMax)
}

// sayOnce tells the user once why a command waits, if it takes longer than an election.
func sayOnce(cmd *cobra.Command) func(error, time.Duration) {
	var once sync.Once
	return func(why error, pause time.Duration) {
		if pause >= noticeablePause {
			once.Do(func() { cmd.PrintErrf("bizra: still trying: %v\n", why) })
		}
	}
}

// explained adds advice to the error of a command that could not reach its node.
func (opts *clientOptions) explained(err error) error {
	if err == nil {
		return nil
	}

	nodes, terr := opts.targets()
	op, ok := errors.AsType[*net.OpError](err)
	if terr != nil || !ok || op.Op != "dial" {
		return err
	}

	// The settings may name a socket that is missing.
	if socket, ok := op.Addr.(*net.UnixAddr); ok {
		nodes = []string{"unix://" + socket.Name}
	}

	start := ": is one running there? Start one"
	// If the user has named no node, it might be the user's service.
	if len(opts.namedNodes()) == 0 {
		if _, herr := userdir.Find(); herr != nil {
			return herr
		}
		start = ": run `bizra up` to start the service of your user, start a node"
	}

	return fmt.Errorf(
		"no node answers at %s%s with `bizra node` or `bizra dev`, or name another with --node or BIZRA_NODE (%w)",
		strings.Join(nodes, ", "), start, op)
}

// unreached reports whether nobody listens at an address.
func unreached(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// patiently returns a context with a time limit for a command that waits.
func patiently(cmd *cobra.Command, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(cmd.Context(), limit, fmt.Errorf("it took longer than %v", limit))
}
