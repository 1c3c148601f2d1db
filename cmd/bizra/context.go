package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/ssh"

	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/storage/userfile"
)

// The flags of the root that say how to reach a region, and their variables.
const (
	nodeFlag        = "node"
	tokenFlag       = "token"
	contextFlag     = "context"
	nodeVariable    = "BIZRA_NODE"
	tokenVariable   = "BIZRA_TOKEN" //nolint:gosec // the name, not a token
	contextVariable = "BIZRA_CONTEXT"
)

// addGlobalFlags adds --node, --token and --context to the root.
func addGlobalFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.String(contextFlag, "", "`name` of the login to use, or none (default: $BIZRA_CONTEXT, else the current one)")
	flags.StringSlice(nodeFlag, nil, "`URL` or multiaddr of a node, or several with commas (default: $BIZRA_NODE)")
	flags.String(tokenFlag, "", "token for a node's URL (default: $BIZRA_TOKEN)")

	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		for _, name := range []string{nodeFlag, tokenFlag} {
			if flags.Changed(name) && !asksNode(cmd) {
				return usagef("%s asks no node: leave out --%s", cmd.CommandPath(), name)
			}
		}

		// An unset variable in a script must not send a command to the current region.
		if flags.Changed(contextFlag) && must(flags.GetString(contextFlag)) == "" {
			return usagef("--context is empty: name a login from `bizra login --list`, or none")
		}
		return nil
	}
}

// markAsksNode lets a command take --node and --token.
func markAsksNode(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[nodeFlag] = "yes"
}

func asksNode(cmd *cobra.Command) bool { return cmd.Annotations[nodeFlag] != "" }

// choice has the values of --node and --context.
type choice struct {
	node    []string // nil without --node
	context string
}

func choiceOf(cmd *cobra.Command) (chosen choice) {
	flags := cmd.Root().PersistentFlags()
	if flags.Changed(nodeFlag) {
		chosen.node = must(flags.GetStringSlice(nodeFlag))
	}
	chosen.context, _ = flags.GetString(contextFlag)
	return chosen
}

// namedNodes returns the nodes in --node, otherwise those in $BIZRA_NODE. A login in --context outranks the variable.
func (c *choice) namedNodes() []string {
	namesLogin := c.context != "" && c.context != connect.None
	nodes := slices.Clone(c.node)
	if c.node == nil && !namesLogin {
		nodes = strings.FieldsFunc(os.Getenv(nodeVariable), func(r rune) bool { return r == ',' })
	}

	for i, address := range nodes {
		nodes[i] = withScheme(address)
	}
	return nodes
}

// withScheme completes HOST:PORT to a URL. Another machine gets HTTPS, so that no token is sent in the clear.
func withScheme(address string) string {
	if _, _, err := net.SplitHostPort(address); err != nil || strings.Contains(address, "/") {
		return address
	}
	if daemon.StaysHere(address) {
		return "http://" + address
	}
	return "https://" + address
}

// contextName returns the login whose keys and document a command uses, or "".
func (c *choice) contextName() string {
	name := cmp.Or(c.context, os.Getenv(contextVariable))

	// A node with an HTTP address may belong to any federation, such as that of `bizra dev`.
	nodes := c.namedNodes()
	isElsewhere := len(nodes) > 0 && strings.HasPrefix(nodes[0], "http")
	if store, err := connect.Find(); err == nil && name == "" && !isElsewhere {
		name = store.Current()
	}

	if name == connect.None {
		return ""
	}
	return name
}

// usesLogin reports whether a command goes to the voters of a context.
func (c *choice) usesLogin() bool { return len(c.namedNodes()) == 0 && c.contextName() != "" }

// openLogin is the context of one run of the program. Its parts are opened when they are first needed, so that a
// command connects once and asks for the passphrase once.
type openLogin struct {
	context    *connect.Context
	connection *connect.Connection
}

type openLoginKey struct{}

// withLogin returns a context for the commands. done saves what the login has learned.
func withLogin(ctx context.Context) (_ context.Context, done func() error) {
	opened := &openLogin{}
	return context.WithValue(ctx, openLoginKey{}, opened), func() error {
		if opened.connection == nil {
			return nil
		}
		return opened.connection.Close()
	}
}

func openedBy(cmd *cobra.Command) *openLogin {
	opened, _ := cmd.Context().Value(openLoginKey{}).(*openLogin)
	return opened
}

// loginOf returns the context of a command, or nil if it has none.
func loginOf(cmd *cobra.Command) (*connect.Context, error) {
	name := new(choiceOf(cmd)).contextName()
	if name == "" {
		return nil, nil //nolint:nilnil // the user has not logged in
	}

	opened := openedBy(cmd)
	store, err := connect.Find()
	if err == nil && opened.context == nil {
		opened.context, err = store.Open(name)
	}
	return opened.context, err
}

// connectLogin returns the connection of a command that has a context.
func connectLogin(cmd *cobra.Command) (*connect.Connection, error) {
	opened := openedBy(cmd)
	if opened.connection != nil {
		return opened.connection, nil
	}

	mine, err := loginOf(cmd)
	if err != nil {
		return nil, err
	}
	if opened.connection, err = mine.Connect(programVersion()); err != nil {
		return nil, err
	}
	return opened.connection, mine.KeepLease(cmd.Context(), opened.connection)
}

// trustedPath returns the file in --federation, otherwise that of the context's pinned document, otherwise "". It needs
// no network.
func trustedPath(cmd *cobra.Command, flagValue string) (string, error) {
	if flagValue != "" {
		return flagValue, nil
	}

	mine, err := loginOf(cmd)
	if mine == nil {
		return "", err
	}
	_, err = mine.Document()
	return mine.DocumentPath(), err
}

// pinnedDocument reads the file of [trustedPath]. If there is none, it returns nil.
func pinnedDocument(cmd *cobra.Command, flagValue string) (*federation.Document, error) {
	path, err := trustedPath(cmd, flagValue)
	if err != nil {
		return nil, err
	}
	return trustedDocument(path)
}

// openOperatorKey opens the key in --operator-key, otherwise that of the context. "-" is standard input.
func openOperatorKey(cmd *cobra.Command, flagValue string) (pci.Signer, error) {
	// With `kubectl exec -i`, the key then reaches no disk of the cluster.
	if flagValue == "-" {
		return readOperatorKey(cmd)
	}

	if flagValue == "" {
		mine, err := loginOf(cmd)
		if err != nil {
			return nil, err
		}
		if mine != nil {
			return mine.OperatorKey(operatorPassphrase)
		}
	}
	return openKey("operator-key", flagValue, operatorKeyHelp)
}

func readOperatorKey(cmd *cobra.Command) (pci.Signer, error) {
	text, err := userfile.ReadAll(cmd.InOrStdin(), "-", pci.KeyFileBytesMax, "operator key")
	if err != nil {
		return nil, err
	}

	parsed, _ := ssh.ParseRawPrivateKey(text) // its error could quote the key
	key, ok := parsed.(*ed25519.PrivateKey)
	if !ok {
		return nil, usagef("--operator-key -: standard input must have a key file of bizra, without a passphrase")
	}
	return pci.NewKeyFromSeed([32]byte(key.Seed())), nil
}
