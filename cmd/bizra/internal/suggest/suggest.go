// Package suggest tells a user which command they probably meant: after a typo, a guess, or the old name of a command.
// It never runs the command that it suggests.
package suggest

import (
	"cmp"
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

// Guesses returns what to say about commands that people expect and bizra does not have. The keys are command lines
// without "bizra", separated by "|". ID is replaced by the argument that the user gave.
func Guesses() map[string]string {
	return map[string]string{
		"sim|simulate|simulator|simulation": "the simulator is a program of its own: `bizra-sim --nodes 10000`",
		"deny|reject|refuse":                "`bizra approve ID --deny` denies a call that waits",
		"allow|grant":                       "`bizra approve ID` allows a call that waits",
		"pending|waiting":                   "`bizra approve` lists the calls that wait",
		"start|init|setup|install|run|serve": "`bizra up` guards your agents, `bizra dev` starts a cluster to try, " +
			"and `bizra node` runs one node",
		"stop|uninstall":         "`bizra down` stops guarding your agents",
		"restart|upgrade|update": "`bizra up` starts the service, and upgrades it to this version",
		"leave":                  "`bizra up --no-team` leaves a team's region",
		"join|connect": "`bizra node --join` joins a peer network, and `bizra up --team` sends your " +
			"agents' records to a region",
		"logs|history|activity|calls|tail": "`bizra log` shows what agents did",
		"web|dashboard|browse":             "`bizra ui` shows the web UI in a browser",
		"observe|enforce": "`bizra hook mode observe` denies nothing, " +
			"and `bizra hook mode enforce` denies again",
		"rules|policy":                          "`bizra constitution` has the commands for the rules",
		"health|info":                           "`bizra status` shows the state, and `bizra doctor` looks for faults",
		"nodes|members":                         "`bizra status` lists the nodes",
		"demo|cluster":                          "`bizra dev` starts a cluster on this machine",
		"send|prove|proof":                      "`bizra submit` signs and submits proofs",
		"key|keys":                              "`bizra keygen` creates a key",
		"federation join":                       "`bizra node --join` joins a federation as a member",
		"agent invite|region invite":            "`bizra invite ROLE` invites agents, laptops, nodes and people",
		"agent add":                             "`bizra agent register` adds an agent",
		"agent remove|agent delete":             "`bizra access revoke` removes an agent",
		"region list|region status|region show": "`bizra status` lists the voters and the regions",
	}
}

// Renamed returns the commands that took the place of earlier ones, both without "bizra".
func Renamed() map[string]string {
	return map[string]string{
		"agent revoke":         "access revoke",
		"approvals":            "approve",
		"audit":                "ledger audit",
		"backup":               "ledger backup",
		"child":                "federation child",
		"config":               "node --print-config",
		"config check":         "node --check-config --config FILE",
		"constitution default": "constitution show --default",
		"constitution explain": "check --proof FILE",
		"constitution lint":    "constitution test",
		"constitution use":     "constitution apply",
		"events":               "ledger watch",
		"federation amend":     "federation propose",
		"federation status":    "federation show",
		"federation invite":    "invite member",
		"federation extend":    "invite region",
		"fsck":                 "ledger audit --data-dir DIR",
		"hook open":            "log show ID --match FILE",
		"hook status":          "status --verbose",
		"log agents":           "agent list --calls",
		"market issue":         "market buy RESOURCE UNITS",
		"market reassess":      "market reprice",
		"open":                 "ui",
		"models why":           "models explain",
		"pattern elevate":      "pattern publish",
		"peers":                "status",
		"region nodes":         "status",
		"region promote":       "invite voter",
		"region replace":       "invite voter --replace NAME",
		"region remove":        "access revoke",
		"restore":              "region recover",
		"session history":      "session show",
		"text":                 "log show DIGEST --texts",
		"text erase":           "ledger erase",
		"voter":                "region",
		"voter add":            "invite voter",
		"voter remove":         "access revoke",
		"voter replace":        "invite voter --replace NAME",
		"voter transfer":       "region transfer-leader",
	}
}

// Instead suggests what to run instead of a subcommand that does not exist, or returns "".
func Instead(c *cobra.Command, args []string) string {
	typed := strings.TrimPrefix(c.CommandPath()+" "+args[0], "bizra ")
	successor := Renamed()[typed]
	if len(args) > 1 {
		successor = cmp.Or(Renamed()[typed+" "+args[1]], successor)
	}
	if successor != "" {
		return "; use `bizra " + successor + "`"
	}

	for names, advice := range Guesses() {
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
		"node": "`bizra node --join MULTIADDR` runs a peer. " +
			"To only send your agents' records to a region, use `bizra up --team LINE`.",
		"approve":            "To approve a federation document as an operator, use `bizra federation approve`.",
		"federation approve": "To approve a call of an agent, use `bizra approve`.",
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
