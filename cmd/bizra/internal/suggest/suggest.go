// Package suggest suggests the intended command for a mistyped or guessed one, and completes the commands in
// messages with the user's flags. It never runs a suggestion.
package suggest

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
)

// HintsForMissingCommands returns what to say about commands that people expect and bizra does not have. The keys are
// command lines without "bizra", separated by "|". ID is replaced by the argument that the user gave.
func HintsForMissingCommands() map[string]string {
	return map[string]string{
		"sim|simulate|simulator|simulation": "the simulator is a separate binary: `bizra-sim --nodes 10000`",
		"deny|reject|refuse":                "`bizra approve ID --deny` denies a pending call",
		"allow|grant":                       "`bizra approve ID` approves a pending call",
		"pending|waiting|approvals":         "`bizra approve` lists pending approvals",
		"start|init|setup|install|run|serve": "`bizra up` guards your agents, `bizra dev` starts a development " +
			"cluster, and `bizra node` runs a single node",
		"stop|uninstall":         "`bizra down` stops guarding your agents",
		"restart|upgrade|update": "`bizra up` starts the service and upgrades it to this version",
		"leave":                  "`bizra up --no-team` leaves a team's region",
		"join|connect": "`bizra node --join` joins a peer network, and `bizra up --team` sends your " +
			"agents' audit log to a region",
		"logs|history|activity|calls|tail": "`bizra log` shows what agents did",
		"web|dashboard|browse|open":        "`bizra ui` opens the web UI in a browser",
		"observe|enforce": "`bizra hook mode observe` switches to audit mode, and `bizra hook mode enforce` resumes " +
			"enforcement",
		"rules|policy": "`bizra constitution` manages the policy",
		"health|info": "`bizra status` shows the current state, and `bizra doctor` " +
			"diagnoses problems",
		"nodes|members|peers": "`bizra status` lists the nodes",
		"demo|cluster":        "`bizra dev` starts a cluster on this machine",
		"send|prove|proof":    "`bizra submit` signs and submits proofs",
		"lint|validate":       "to validate a policy file, use `bizra check --constitution FILE`",
		"key|keys":            "`bizra keygen` creates a key",
		"restore":             "`bizra region recover` restores a region from a backup",
		"federation status":   "`bizra federation show` shows the federation document",
		"federation join":     "`bizra node --join` joins a federation as a read replica",
		"agent invite|region invite|federation invite": "`bizra invite ROLE` invites agents, workstations, nodes " +
			"and users",
		"region promote":                         "`bizra invite voter` adds a voter",
		"agent add|agent register":               "`bizra access register` adds an agent",
		"agent remove|agent delete|agent revoke": "`bizra access revoke` removes an agent",
		"region list|region status|region show":  "`bizra status` lists the voters and the regions",
	}
}

// Alternative suggests what to run instead of a subcommand that does not exist, or returns "".
func Alternative(c *cobra.Command, args []string) string {
	typed := strings.TrimPrefix(c.CommandPath()+" "+args[0], "bizra ")

	for names, advice := range HintsForMissingCommands() {
		if slices.Contains(strings.Split(names, "|"), typed) {
			if len(args) > 1 {
				advice = strings.ReplaceAll(advice, "ID", format.Shell(terminal.Escape(args[1])))
			}
			return "; " + advice
		}
	}

	near := didYouMean(c, args[0])
	elsewhere := commandsNamed(c.Root(), args[0])
	if len(elsewhere) > 0 && (near == "" || !c.HasParent()) {
		return "; did you mean " + strings.Join(elsewhere, " or ") + "?"
	}
	return near
}

// didYouMean suggests the subcommands with a similar name, or returns "".
func didYouMean(c *cobra.Command, name string) string {
	if near := c.SuggestionsFor(name); len(near) > 0 {
		return "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return ""
}

// commandsNamed returns the commands below c that have a name, such as `bizra ledger erase` for "erase".
func commandsNamed(c *cobra.Command, name string) (paths []string) {
	for _, sub := range c.Commands() {
		if sub.Name() == name && !sub.Hidden {
			paths = append(paths, "`"+sub.CommandPath()+"`")
		}
		paths = append(paths, commandsNamed(sub, name)...)
	}
	return paths
}

// Lookalikes returns, for each command that people confuse with another one, the sentence that names the other.
func Lookalikes() map[string]string {
	return map[string]string{
		"node": "`bizra node --join MULTIADDR` runs a peer. To send your agents' audit log to a region without " +
			"running a peer, use `bizra up --team CODE`.",
		"approve":            "To approve a federation document as an operator, use `bizra federation approve`.",
		"federation approve": "To approve an agent's tool call, use `bizra approve`.",
	}
}

// AddLookalikes adds the sentences of [Lookalikes] to the help of the commands, and to their errors about wrong
// arguments and unknown flags.
func AddLookalikes(root *cobra.Command) {
	for path, other := range Lookalikes() {
		c, _, _ := root.Find(strings.Fields(path)) // a test checks that each exists
		c.Long += "\n\n" + other
		args := c.Args
		flagError := c.Root().FlagErrorFunc()
		c.Args = func(cmd *cobra.Command, given []string) error {
			err := args(cmd, given)
			if err != nil {
				err = fmt.Errorf("%w\n%s", err, other)
			}
			return err
		}

		c.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
			if _, unknown := errors.AsType[*pflag.NotExistError](err); unknown {
				return usage.Errorf("%w\n%s", flagError(cmd, err), other)
			}
			return flagError(cmd, err)
		})
	}
}
