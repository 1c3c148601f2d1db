package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
)

// nodeDefault is the default address of a node's HTTP API.
const nodeDefault = "http://127.0.0.1:8420"

// How often a request is repeated if there is no decision. Reads fail soon, so that the user sees that no node runs.
// Submissions wait until an election is over.
const (
	noRetries        = -1 // 0 would mean the default of the client
	readRetriesMax   = 3
	submitRetriesMax = 12
	noticeablePause  = time.Second // tell the user when a retry waits this long
)

// clientOptions say how a command reaches a node. The first of these decides:
//
//  1. --node, then --context
//  2. $BIZRA_NODE, then $BIZRA_CONTEXT
//  3. the current context of `bizra login`
//  4. the service of `bizra up`
//  5. the socket of a server on this machine
//  6. the address of `bizra dev`
type clientOptions struct {
	choice

	stale bool
	token string // without it, a client sends $BIZRA_TOKEN
	key   string // an agent's key file, with which it can also read its own entries

	identity pci.Signer // the key in --key, if a command has opened it
}

// addNodeFlag lets a command use the root's --node, --token and --context. It wraps cmd.RunE, which must be set
// already, to read them and to give advice if no node answers.
func (opts *clientOptions) addNodeFlag(cmd *cobra.Command) {
	markAsksNode(cmd)

	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		opts.choice = choiceOf(cmd)
		opts.token, _ = cmd.Flags().GetString(tokenFlag)
		return opts.explained(run(cmd, args))
	}
}

// nodeOption returns --node and --context as they are on the command line, or "". A suggested command needs them to
// reach the same node.
func (opts *clientOptions) nodeOption() (text string) {
	if opts.node != nil {
		text = " --node " + format.Shell(strings.Join(opts.node, ","))
	}
	if opts.context != "" {
		text += " --context " + format.Shell(opts.context)
	}
	return text
}

// wantsRegion reports whether a command such as `bizra log` is about a region, and not about this machine's agents.
func (opts *clientOptions) wantsRegion() bool {
	if len(opts.namedNodes()) > 0 || opts.usesLogin() {
		return true
	}

	dir, err := userdir.Find()
	isSetUp := err == nil && dir.Has(settings.FileConfig)
	return !isSetUp && serverSocket() != ""
}

// serverSocket returns the URL of a server on this machine that runs and admits this user, or "".
func serverSocket() string {
	sockets := []string{filepath.Join(datadir.PackagedDir, datadir.FileSocket)}
	if own, err := userdir.Find(); err == nil {
		sockets = slices.Insert(sockets, 0, filepath.Join(service.DefaultDataDir(own), datadir.FileSocket))
	}
	return connect.LocalServer(sockets...)
}

// localNode returns the node for a user who has named none and has no login.
func localNode() string {
	if dir, err := userdir.Find(); err == nil && dir.Has(userdir.NodeSocket) {
		return dir.URL()
	}
	return cmp.Or(serverSocket(), nodeDefault)
}

// targets returns the nodes that a command uses. For the voters of a login, it returns "context NAME".
func (opts *clientOptions) targets() ([]string, error) {
	if opts.usesLogin() {
		return []string{"context " + opts.contextName()}, nil
	}

	nodes := opts.namedNodes()
	if len(nodes) == 0 {
		nodes = []string{localNode()}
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

// dial returns a client for the command's region. It is never closed, because the process ends with the command.
func (opts *clientOptions) dial(cmd *cobra.Command, retriesMax int) (*client.Client, error) {
	return opts.dialWith(cmd, client.Config{RetriesMax: retriesMax, Stale: opts.stale, OnPause: sayOnce(cmd)})
}

// dialWith is dial for other limits. It adds the nodes and the credentials to cfg.
func (opts *clientOptions) dialWith(cmd *cobra.Command, cfg client.Config) (*client.Client, error) {
	nodes, err := opts.targets()
	if err != nil {
		return nil, err
	}

	cfg.UserAgent = userAgent()
	cfg.Keys = func() []pci.Signer { return opts.ownKeys(cmd, nodes) }
	if opts.usesLogin() {
		conn, err := connectLogin(cmd)
		if err != nil {
			return nil, err
		}

		// $BIZRA_TOKEN is for some URL, and this region must not get it by accident.
		cfg.Token = opts.token
		return conn.Client(cfg)
	}

	cfg.Token = cmp.Or(opts.token, os.Getenv(tokenVariable))
	if isMultiaddr(nodes) {
		key, err := opts.streamKey(cmd)
		if err != nil {
			return nil, err
		}
		return connect.Dial(cmd.Context(), key, programVersion(), nodes, cfg)
	}

	cfg.URLs = nodes
	c, err := client.New(cfg)
	if err != nil {
		return nil, usage.Mark(err)
	}
	return c, nil
}

// streamKey returns the key for a connection to a multiaddr: the one in --key, else the login's, else a new one.
func (opts *clientOptions) streamKey(cmd *cobra.Command) (_ *pci.PrivateKey, err error) {
	if opts.identity == nil && opts.key != "" {
		if opts.identity, err = openKey("key", opts.key, ""); err != nil {
			return nil, err
		}
	}
	if key, ok := opts.identity.(*pci.PrivateKey); ok {
		return key, nil
	}

	switch mine, err := loginOf(cmd); {
	case err != nil:
		return nil, err
	case mine != nil:
		return mine.LoginKey()
	case opts.identity != nil:
		return nil, usagef("a connection to a multiaddr needs a private key, and an SSH agent does not reveal it: " +
			"run `bizra login`, or name an http:// URL with --node")
	default:
		return newKey(), nil
	}
}

// ownKeys returns the key in --key, otherwise the login's, otherwise those of this machine's agents. Only the nodes
// that get their records may see tokens of these.
func (opts *clientOptions) ownKeys(cmd *cobra.Command, nodes []string) []pci.Signer {
	if opts.key != "" {
		key, err := openKey("key", opts.key, "")
		if err != nil {
			note(cmd, "%v", err)
			return nil
		}
		return []pci.Signer{key}
	}

	if mine, _ := loginOf(cmd); mine != nil && opts.usesLogin() {
		if key, _, err := mine.Agent(); err == nil {
			return []pci.Signer{key}
		}
	}

	gov, err := govern.OpenDefault()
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

	foundNothing := (unreached(err) || errors.Is(err, userdir.ErrNotSetUp)) && !opts.wantsRegion()
	if _, denied := os.Stat(filepath.Join(datadir.PackagedDir, datadir.FileSocket)); foundNothing && os.IsPermission(denied) {
		return fmt.Errorf("%w; to reach the server in %s, use sudo or `bizra login`", err, datadir.PackagedDir)
	}
	if opts.usesLogin() {
		return explainedToLogin(opts.contextName(), err)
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

// explainedToLogin says what to do if a login reaches no voter, or is refused.
func explainedToLogin(name string, err error) error {
	if down, ok := errors.AsType[*connect.NoVoterError](err); ok {
		return fmt.Errorf("no voter of context %s answers: check that they run, and that this machine reaches their "+
			"port. If all have moved, run `bizra login --node MULTIADDR` with a new one (%w)", name, down)
	}

	if failed, ok := errors.AsType[*url.Error](err); ok && errors.Is(err, p2p.ErrCallRefused) {
		return fmt.Errorf("the region refuses your login %s: ask an operator for a new line from `bizra invite` (%w)",
			name, failed.Err)
	}
	return err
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
