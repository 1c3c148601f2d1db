package programs

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// usesLogin reports whether a bizra command may read or sign with the person's login, or through the socket of a
// server, which counts as an operator's. status, doctor and verify show nothing that agents have sent.
func usesLogin(sh *shell.Shell, command string, args []string) bool {
	asksRegion := match.In(command,
		"log", "bundle", "ledger", "session", "submit", "agent", "market", "pattern", "models", "region", "federation")
	readsAgents := match.In(command, "constitution", "check", "replay") && anyHasPrefix(args, "--since", "--agent")
	if !asksRegion && !readsAgents {
		return false
	}

	contexts, contextIsSure := bizraOption(args, "--context")
	nodes, nodeIsSure := bizraOption(args, "--node")
	isLogin := func(name string) bool { return name != "" && name != "none" }
	isServer := func(node string) bool { return strings.Contains(node, "unix:") && !isServiceSocket(node) }
	if slices.ContainsFunc(append(contexts, sh.Get("BIZRA_CONTEXT")), isLogin) {
		return true
	}
	if slices.ContainsFunc(append(nodes, sh.Get("BIZRA_NODE")), isServer) {
		return true
	}

	// bizra leaves the current login alone for an HTTP address. An unknown word could name the login again.
	isOtherNode := func(node string) bool { return !strings.HasPrefix(node, "http") }
	onlyHTTP := nodeIsSure && !slices.ContainsFunc(nodes, isOtherNode)
	if (contextIsSure || onlyHTTP) && !mark.Has(strings.Join(args, " ")) {
		return false
	}

	// Earlier parts of the command must not be able to use up the looks at the disk.
	hasLogins := func(dir string) bool { return len(sh.Disk.Fresh().Names(dir)) > 0 }
	return slices.ContainsFunc(sh.LoginDirs(), hasLogins)
}

func isServiceSocket(node string) bool {
	return strings.HasSuffix(node, "/node.sock") && !strings.Contains(node, ",")
}

// bizraOption returns all values that an option may have. sure is false if it is missing, or may itself be the value of
// the option before it.
func bizraOption(args []string, name string) (values []string, sure bool) {
	for i := 1; i < len(args); i++ {
		value, found := strings.CutPrefix(args[i], name+"=")
		if args[i] == name && i+1 < len(args) {
			value = args[i+1]
			found = true
		}
		if !found {
			continue
		}

		before := args[i-1]
		mayBeValue := strings.HasPrefix(before, "-") && before != "--json" && !strings.Contains(before, "=")
		sure = sure || (!mayBeValue && !slices.Contains(args[:i], "--"))
		values = append(values, value)
	}
	return values, sure
}

// takesAccess reports whether `bizra node` founds a region or uses an invitation. A multiaddr gives no rights.
func takesAccess(sh *shell.Shell, args []string) bool {
	joins, _ := bizraOption(args, "--join")
	joins = append(joins, sh.Get("BIZRA_NODE_JOIN"))
	isInvitation := func(join string) bool {
		isMultiaddr := strings.HasPrefix(join, "/ip") || strings.HasPrefix(join, "/dns")
		return join != "" && !isMultiaddr && !mark.Has(join)
	}

	byVariable := sh.Get("BIZRA_INVITATION") != "" || sh.Get("BIZRA_NODE_INIT") != ""
	return byVariable || has(args, "--init") || slices.ContainsFunc(joins, isInvitation)
}
