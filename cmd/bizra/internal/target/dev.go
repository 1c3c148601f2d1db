package target

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/sdk/go/operate"
)

// While `bizra dev` runs, its directory has a login for each of its regions. These are not in the user's store, and are
// named by their absolute path, so that they cannot be mistaken for one of the user's logins.

// devFirstRegion is the name that `bizra dev` gives to its first region.
const devFirstRegion = "a"

// isDevLogin reports whether the name of a context is the path of a login of `bizra dev`.
func isDevLogin(name string) bool { return filepath.IsAbs(name) }

// DevLoginFor returns the path of another region's login in the federation of [Choice.DevLogin].
func (c *Choice) DevLoginFor(region string) string {
	return filepath.Join(filepath.Dir(c.DevLogin), region)
}

// DevDir returns the directory of the `bizra dev` of [Choice.DevLogin].
func (c *Choice) DevDir() string { return filepath.Dir(filepath.Dir(c.DevLogin)) }

// UseDevVoters replaces named nodes of `bizra dev` with the voters of their region. It is for reading a call's
// arguments, which a read replica does not store.
func (c *Choice) UseDevVoters() {
	if c.DevLogin != "" && !c.UsesLogin() {
		c.Nodes = nil
		c.Context = c.DevLogin
	}
}

// DefaultDevLogin returns the login of `bizra dev` that a command without flags would use, or "".
func DefaultDevLogin(cmd *cobra.Command) string { return new(Options).findDevLogin(cmd.Context()) }

// UnusedDevLogin returns the login of a running `bizra dev` if a command uses another region by default, or else "".
// The region of `bizra up` or of a local server takes precedence over `bizra dev`, even while it is stopped.
func UnusedDevLogin(cmd *cobra.Command) string {
	token, _ := cmd.Flags().GetString(TokenFlag)
	opts := Options{Choice: ChoiceOf(cmd), Token: token}
	return opts.findUnusedDevLogin()
}

func (opts *Options) findUnusedDevLogin() string {
	hasChosen := opts.DevLogin != "" || len(opts.NamedNodes()) > 0 || opts.selectedContext() != ""
	if hasChosen || opts.hasToken() {
		return ""
	}
	return findRunningDev()
}

// findDevLogin returns the value for [Choice.DevLogin].
func (opts *Options) findDevLogin(ctx context.Context) string {
	selected := opts.selectedContext()
	path := selected

	if selected == "" && !opts.hasToken() {
		path = findRunningDev()
	}
	if !isDevLogin(path) {
		return ""
	}
	path = filepath.Clean(path)

	// Without named nodes, the login connects only to voters that prove their keys, whoever has their ports.
	if nodes := opts.NamedNodes(); len(nodes) > 0 {
		return devLoginOfNodes(ctx, filepath.Dir(path), nodes)
	}
	if selected == "" && opts.hasOtherRegion() {
		return ""
	}
	return path
}

// hasToken reports whether the command has a token. The nodes of `bizra dev` need none, so such a command is meant for
// another region.
func (opts *Options) hasToken() bool { return opts.Token != "" || os.Getenv(TokenEnv) != "" }

// findRunningDev returns the login for the first region of the `bizra dev` in its default directory, or "".
func findRunningDev() string {
	user, err := os.UserHomeDir()
	if err != nil {
		return ""
	}

	path := filepath.Join(user, homedir.DevDir, login.DirName, devFirstRegion)
	if _, err := openDevLogin(path); err != nil {
		return ""
	}
	return path
}

// openDevLogin opens a login of `bizra dev` by its path. It is trusted like the user's other logins, because the guard
// protects the default directory, and only the user selects another.
func openDevLogin(path string) (*login.Context, error) {
	return login.Store(filepath.Dir(path)).Open(filepath.Base(path))
}

// hasOtherRegion reports whether this machine is a workstation or a server, or its environment names a region.
func (opts *Options) hasOtherRegion() bool {
	if local, err := opts.localNode(); err != nil || local != NodeDefault {
		return true
	}
	if home, err := homedir.Find(); err == nil && home.Has(settings.FileConfig) {
		return true
	}

	return slices.ContainsFunc(serverDataDirs(), func(dir string) bool {
		_, waits := datadir.Applicant(dir)
		return waits
	})
}

// devLoginOfNodes returns the login in a store of `bizra dev` for the one region to which all nodes belong, or "".
func devLoginOfNodes(ctx context.Context, store string, nodes []string) string {
	path := devLoginOfNode(ctx, store, nodes[0])
	isElsewhere := func(node string) bool { return devLoginOfNode(ctx, store, node) != path }
	if slices.ContainsFunc(nodes[1:], isElsewhere) {
		return ""
	}
	return path
}

// devLoginOfNode asks a node of this machine for its region, without credentials. Every `bizra dev` uses the same
// names, so only the region's key tells whether it is the one in the store.
func devLoginOfNode(ctx context.Context, store, node string) string {
	if !isOnThisMachine(node) {
		return ""
	}

	region, err := client.New(client.Config{
		URLs:           []string{node},
		RetriesMax:     NoRetries,
		AttemptTimeout: AttemptTimeout,
		Stale:          true,
	})
	if err != nil {
		return ""
	}
	defer region.Close()

	shown, name, err := operate.ActiveDocument(ctx, region)
	if err != nil {
		return ""
	}
	mine, err := login.Store(store).Open(name)
	if err != nil {
		return ""
	}
	pinned, err := mine.Document()
	if err != nil || !pinned.SameLogKey(shown, mine.Region) {
		return ""
	}
	return filepath.Join(store, name)
}

// isOnThisMachine reports whether a node's address is a Unix socket, or a URL with a loopback host and a port.
func isOnThisMachine(node string) bool {
	if strings.HasPrefix(node, "unix://") {
		return true
	}

	address, err := url.Parse(node)
	return err == nil && address.Port() != "" && netutil.IsLocal(address.Host)
}

// suggestDevContext adds the --context of a running `bizra dev` to err, if the command used another region by default.
func (opts *Options) suggestDevContext(err error) error {
	if err == nil || errors.Is(err, cli.ErrDenied) {
		return err
	}

	path := opts.findUnusedDevLogin()
	if path == "" {
		return err
	}
	return fmt.Errorf("%w\nThis command did not use `bizra dev`. To use it, add `--context %s`", err, format.Path(path))
}

// explainDevLoginError says what to do if the `bizra dev` of a login has stopped. It then has removed the login, unless
// it was killed.
func explainDevLoginError(path string, err error) error {
	_, isDown := errors.AsType[*connect.NoVoterError](err)
	if !isDown && !errors.Is(err, login.ErrNotFound) {
		return err
	}

	return fmt.Errorf("the login %s works only while its federation is running: rerun the `bizra dev` command that "+
		"created it, or add `--context none` to use another node", format.Tilde(path))
}
