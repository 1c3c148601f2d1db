package target

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/storage/userfile"
)

// The flags of the root that say how to reach a region, and their variables.
const (
	NodeFlag    = "node"
	TokenFlag   = "token"
	ContextFlag = "context"
	NodeEnv     = "BIZRA_NODE"
	TokenEnv    = "BIZRA_TOKEN" //nolint:gosec // the name, not a token
	ContextEnv  = "BIZRA_CONTEXT"
)

// AddGlobalFlags adds --node, --token and --context to the root.
func AddGlobalFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.String(ContextFlag, "", "`name` of the login to use, or none (default: $BIZRA_CONTEXT, then the current "+
		"login)")
	flags.StringSlice(NodeFlag, nil, "node `URL` or multiaddr, or a comma-separated list (default: $BIZRA_NODE)")
	flags.String(TokenFlag, "", "token for authenticating to a node URL (default: $BIZRA_TOKEN)")

	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		for _, name := range []string{NodeFlag, TokenFlag} {
			if flags.Changed(name) && !UsesNode(cmd) {
				return usage.Errorf("this command does not contact a node: remove --%s", name)
			}
		}

		// An unset variable in a script must not send a command to the current region.
		if flags.Changed(ContextFlag) && cli.Must(flags.GetString(ContextFlag)) == "" {
			return usage.Errorf("--context is empty: specify a login from `bizra login --list`, or none")
		}
		if flags.Changed(NodeFlag) && len(cli.Must(flags.GetStringSlice(NodeFlag))) == 0 {
			return usage.Errorf("--node is empty: specify a node URL, or omit the flag")
		}
		return cli.CheckExclusiveFlags(cmd)
	}
}

// MarkUsesNode lets a command take --node and --token.
func MarkUsesNode(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[suggest.UsesNode] = "yes"
}

// UsesNode reports whether a command accepts --node and --token.
func UsesNode(cmd *cobra.Command) bool { return cmd.Annotations[suggest.UsesNode] != "" }

// Choice has the values of --node and --context.
type Choice struct {
	Nodes   []string // nil without --node
	Context string

	// DevLogin is the path of the login of `bizra dev` that the command uses, or "". Only a command with
	// [Options.AddNodeFlag] has one, and only if all its nodes are in that login's region.
	DevLogin string
}

// ChoiceOf returns the values of --node and --context.
func ChoiceOf(cmd *cobra.Command) (chosen Choice) {
	flags := cmd.Root().PersistentFlags()
	if flags.Changed(NodeFlag) {
		chosen.Nodes = cli.Must(flags.GetStringSlice(NodeFlag))
	}
	chosen.Context, _ = flags.GetString(ContextFlag)
	chosen.DevLogin = openedBy(cmd).devLogin
	return chosen
}

// NamedNodes returns the nodes in --node, otherwise those in $BIZRA_NODE. A login in --context outranks the variable.
func (c *Choice) NamedNodes() []string {
	namesLogin := c.Context != "" && c.Context != login.None
	nodes := slices.Clone(c.Nodes)
	if c.Nodes == nil && !namesLogin {
		nodes = strings.FieldsFunc(os.Getenv(NodeEnv), func(r rune) bool { return r == ',' })
	}

	for i, address := range nodes {
		nodes[i] = withScheme(strings.TrimSpace(address))
	}
	return nodes
}

// withScheme completes HOST:PORT to a URL. Another machine gets HTTPS, so that no token is sent in the clear.
func withScheme(address string) string {
	if _, _, err := net.SplitHostPort(address); err != nil || strings.Contains(address, "/") {
		return address
	}
	if netutil.IsLocal(address) {
		return "http://" + address
	}
	return "https://" + address
}

// ContextName returns the login whose keys and document a command uses, or "".
func (c *Choice) ContextName() string {
	name := c.selectedContext()
	if name == "" || name == login.None || isDevLogin(name) {
		return c.DevLogin
	}
	return name
}

// selectedContext returns the value of --context or $BIZRA_CONTEXT, otherwise the current login, otherwise "".
func (c *Choice) selectedContext() string {
	name := cmp.Or(c.Context, userhome.ExpandTilde(os.Getenv(ContextEnv)))

	// A node with an HTTP address may belong to any federation, such as that of `bizra dev`.
	nodes := c.NamedNodes()
	isElsewhere := len(nodes) > 0 && strings.HasPrefix(nodes[0], "http")
	if store, err := login.DefaultStore(); err == nil && name == "" && !isElsewhere {
		name = store.Current()
	}
	return name
}

// UsesLogin reports whether a command goes to the voters of a context.
func (c *Choice) UsesLogin() bool { return len(c.NamedNodes()) == 0 && c.ContextName() != "" }

// PinsDocument reports whether `bizra verify` takes its federation document from the command's login. The user has
// never chosen to trust the document of `bizra dev`.
func (c *Choice) PinsDocument() bool { return c.UsesLogin() && c.DevLogin == "" }

// openLogin is the context of one run of the program. Its parts are opened when they are first needed, so that a
// command connects once and asks for the passphrase once.
type openLogin struct {
	context    *login.Context
	connection *login.Conn
	devLogin   string // see [Choice.DevLogin]
}

type openLoginKey struct{}

// WithLogin returns a context for the commands. done saves what the login has learned.
func WithLogin(ctx context.Context) (_ context.Context, done func() error) {
	opened := &openLogin{}
	return context.WithValue(ctx, openLoginKey{}, opened), func() error {
		if opened.connection == nil {
			return nil
		}

		// `bizra dev` removes its logins when it stops, which may be before a long command such as `bizra ui` ends.
		err := opened.connection.Close()
		if opened.devLogin != "" && errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
}

func openedBy(cmd *cobra.Command) *openLogin {
	opened, _ := cmd.Context().Value(openLoginKey{}).(*openLogin)
	return opened
}

// Login returns the context of a command, or nil if it has none.
func Login(cmd *cobra.Command) (_ *login.Context, err error) {
	name := new(ChoiceOf(cmd)).ContextName()
	if name == "" {
		return nil, nil //nolint:nilnil // the user has not logged in
	}

	opened := openedBy(cmd)
	if opened.context == nil {
		opened.context, err = openContext(name)
	}
	return opened.context, err
}

func openContext(name string) (*login.Context, error) {
	if isDevLogin(name) {
		return openDevLogin(name)
	}

	store, err := login.DefaultStore()
	if err != nil {
		return nil, err
	}
	return store.Open(name)
}

// connectLogin returns the connection of a command that has a context.
func connectLogin(cmd *cobra.Command) (*login.Conn, error) {
	opened := openedBy(cmd)
	if opened.connection != nil {
		return opened.connection, nil
	}

	mine, err := Login(cmd)
	if err != nil {
		return nil, err
	}

	opened.connection, err = mine.Connect(cli.Version(cmd))
	return opened.connection, err
}

// OpenOperatorKey opens the key in --operator-key, otherwise that of the context. "-" is standard input.
func OpenOperatorKey(cmd *cobra.Command, flagValue string) (pci.Signer, error) {
	// With `kubectl exec -i`, the key then reaches no disk of the cluster.
	if flagValue == "-" {
		return readOperatorKey(cmd)
	}

	if flagValue == "" {
		mine, err := Login(cmd)
		if err != nil {
			return nil, err
		}
		if mine != nil {
			return mine.OperatorKey(OperatorPassphrase)
		}
	}
	if flagValue == "" && UsesNode(cmd) {
		opts := &Options{Choice: ChoiceOf(cmd)}
		if err := opts.CheckAnyRegion(cmd); err != nil {
			return nil, err
		}
	}
	return cli.OpenKey("operator-key", flagValue, operatorKeyHelp)
}

func readOperatorKey(cmd *cobra.Command) (pci.Signer, error) {
	text, err := userfile.ReadAll(cmd.InOrStdin(), "-", pci.KeyFileBytesMax, "operator key")
	if err != nil {
		return nil, err
	}

	key, err := pci.ParseKey(text)
	if err != nil {
		return nil, usage.Errorf("--operator-key -: standard input must contain a bizra key file: %v", err)
	}
	return key, nil
}

const operatorKeyHelp = "specify the key file of one of the region's operators, such as operators/eu.key, or run " +
	"`bizra login`"

// OperatorPassphrase returns the passphrase of a context's operator key.
func OperatorPassphrase() ([]byte, error) { return LoginPassphrase(string(grant.Operator)) }

// LoginPassphrase returns the passphrase of the key that a context has for its role.
func LoginPassphrase(role string) ([]byte, error) { return cli.ReadPassphrase("your " + role + " key") }
