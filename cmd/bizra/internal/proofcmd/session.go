package proofcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// NewCmdSession returns `bizra session`.
func NewCmdSession() *cobra.Command {
	return cli.Group("session", "Manage sessions and submit steps",
		`A session is a unit of work performed by an agent. Each step is a signed proof that is checked by the
gates and recorded in the ledger.`,
		`  bizra session step build-17 --command 'go test ./...'
  bizra session step build-17 --previous done --to terminated
  bizra session show build-17`,
		newCmdSessionOpen(), newCmdSessionStep(), newCmdSessionShow(), newCmdSessionList())
}

type sessionShowOptions struct {
	target.Options

	from  int64
	limit int
}

func newCmdSessionShow() *cobra.Command {
	opts := &sessionShowOptions{}
	cmd := opts.AddReadFlags(&cobra.Command{
		Use:   "show SESSION",
		Short: "Show a session's state and steps, oldest first",
		Args:  cli.ExactArgs("a session"),
		Example: `  bizra session show build-17
  bizra session show build-17 --from 100 --limit 50`,
		RunE: target.ReadAndShow(&opts.Options, opts.read, printSession),
	})

	option.AddPageLimit(cmd, &opts.limit)
	cmd.Flags().Int64Var(&opts.from, "from", 0, "start at this step number")
	option.Restrict(cmd, "from", &opts.from, "must be 0 or greater", option.AtLeast[int64](0))
	return cmd
}

func (opts *sessionShowOptions) read(cmd *cobra.Command, region *client.Client, args []string) (*shownSession, error) {
	session, err := region.Session(cmd.Context(), args[0])
	if errors.Is(err, wire.ErrNotFound) && callview.SessionTrace(cmd, region, args[0]).Total.Calls > 0 {
		return nil, err // it has expired, and the node says where its entries are
	}
	if err != nil {
		return nil, target.SessionNotFound(args[0], err)
	}

	trace := callview.SessionTrace(cmd, region, session.ID)
	shown := &shownSession{Session: session, Steps: []shownStep{}, trace: trace}
	err = target.ForEachPage(opts.limit, new(opts.from), func(from *int64, limit int) (*int64, error) {
		page, err := region.History(cmd.Context(), session.ID, *from, limit)
		if len(page.Nodes) > 0 && page.Nodes[0].Number > *from {
			cli.Note(cmd, "showing steps from %d onward, because the node has pruned entries before %d",
				page.Nodes[0].Number, page.FirstEntry)
		}
		shown.Steps = append(shown.Steps, opts.withCalls(cmd, region, page)...)
		shown.Next = page.Next
		return page.Next, err
	})
	return shown, err
}

// callsTimeout limits a query of the call index whose result is optional.
const callsTimeout = 3 * time.Second

const commandWidthMax = 60 // `bizra log show` prints the rest

// withCalls returns a page of steps with their calls. Those are left out if the node has no index, or shows
// them only to readers.
func (opts *sessionShowOptions) withCalls(
	cmd *cobra.Command, region *client.Client, page *wire.History,
) (steps []shownStep) {
	if len(page.Nodes) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(cmd.Context(), callsTimeout)
	defer cancel()

	query := wire.EntryQuery{
		Session:     page.Session,
		Outcome:     wire.OutcomeAccepted,
		From:        page.Nodes[0].Index,
		OldestFirst: true,
		Limit:       len(page.Nodes),
	}

	// The steps are complete without their calls, which are not worth waiting for the index.
	ctx = client.OnIndexLag(ctx, func(wire.IndexLag) {})
	calls := map[int64]*wire.Call{}
	if found, err := region.Entries(ctx, query, opts.Token); err == nil {
		for i := range found.Entries {
			calls[found.Entries[i].Index] = found.Entries[i].Call
		}
	}

	callsByHead := map[string]*wire.Call{}
	for _, node := range page.Nodes {
		step := shownStep{Node: node, command: "-", previous: describePreviousResult(&node, callsByHead)}
		if call := calls[node.Index]; call != nil {
			callsByHead[node.Head] = call
			step.Tool = call.Tool
			step.command = terminal.Truncate(describe.Command(call, 0), commandWidthMax)
		}
		steps = append(steps, step)
	}
	return steps
}

type shownStep struct {
	wire.Node
	Tool string `json:"tool,omitempty"`

	command  string // the tool with its arguments
	previous string // see [describePreviousResult]
}

type shownSession struct {
	*wire.Session
	Steps []shownStep `json:"steps"`
	Next  *int64      `json:"next,omitempty"` // the --from of the next page

	trace *wire.Trace
}

func printSession(w io.Writer, session *shownSession) {
	fmt.Fprintf(w, "session\t%s in region %s, opened %s by %s\n",
		session.ID, session.Region, describe.LogTime(session.Opened.String()), session.Opener)
	if len(session.Agents) > 0 {
		fmt.Fprintf(w, "agents\talso modified by %s\n", strings.Join(session.Agents, ", "))
	}

	for _, t := range session.Tips {
		fmt.Fprintf(w, "tip\t%s, entry %d, head %s\n", t.State, t.Index, t.Head)
	}
	if len(session.Tips) == 0 {
		fmt.Fprintf(w, "ended\t%s, head %s\n", session.Last.State, session.Last.Head)
	}
	fmt.Fprintf(w, "budget\tcalls made: %s\n", describe.Budget(session.Budget))

	if u := session.NTU; u != nil {
		fmt.Fprintf(w, "NTU\tbelief %.2f, entropy %.2f, potential %.2f; %s reported\n",
			u.Belief, u.Entropy, u.Potential, format.Count(session.Failed, "failure", "failures"))
	}
	if wasted := describe.WastedCalls(session.trace); wasted != "" {
		fmt.Fprintf(w, "wasted\t%s\n", wasted)
	}

	fmt.Fprintf(w, "\n%s:\n", format.Count(session.Nodes, "step", "steps"))
	printSteps(w, session.Steps)
}

type sessionListOptions struct {
	target.Options

	after string
	limit int
}

func newCmdSessionList() *cobra.Command {
	opts := &sessionListOptions{}
	cmd := opts.AddReadFlags(&cobra.Command{
		Use:     "list",
		Short:   "List the sessions in a region",
		Args:    cli.ExactArgs(),
		Example: "  bizra session list --limit 20",
		RunE:    target.ReadAndShow(&opts.Options, opts.read, printSessions),
	})

	option.AddPageLimit(cmd, &opts.limit)
	cmd.Flags().StringVar(&opts.after, "after", "", "start after this session ID")
	return cmd
}

func (opts *sessionListOptions) read(cmd *cobra.Command, region *client.Client, _ []string) (*wire.Sessions, error) {
	all := &wire.Sessions{Sessions: []wire.Session{}}
	err := target.ForEachPage(opts.limit, opts.after, func(after string, limit int) (string, error) {
		page, err := region.Sessions(cmd.Context(), after, limit)
		all.Sessions = append(all.Sessions, page.Sessions...)
		all.Next = page.Next
		return page.Next, err
	})
	return all, err
}

func printSessions(w io.Writer, all *wire.Sessions) {
	cli.WriteHeader(w, len(all.Sessions), "sessions", "SESSION\tSTATE\tTIPS\tSTEPS\tOPENED\tBY")
	for _, s := range all.Sessions {
		fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\t%s\n", s.ID, s.Last.State, len(s.Tips), s.Nodes,
			describe.LogTime(s.Opened.String()), s.Opener)
	}
}

func printSteps(w io.Writer, steps []shownStep) {
	fmt.Fprintln(w, "STEP\tTIME\tTYPE\tCOMMAND\tSTATE\tPREVIOUS\tENTRY\tREASON")
	for _, n := range steps {
		fmt.Fprintf(w, "%d\t%s\t%s\t%s\t%s\t%s\t%d\t%s\n",
			n.Number, describe.ShortTime(n.Time.String()), n.Type, terminal.Escape(n.command),
			n.State, n.previous, n.Index, terminal.Escape(cmp.Or(n.Reason, "-")))
	}
}

// describePreviousResult returns the result of the call that a step follows. The step itself can report only done or
// failed, so any other result comes from that call's row.
func describePreviousResult(step *wire.Node, callsByHead map[string]*wire.Call) string {
	if step.Previous == "" && len(step.Parents) == 1 && callsByHead[step.Parents[0]] != nil {
		return describe.ResultOf(callsByHead[step.Parents[0]])
	}

	// The path leads through failed if a call ends without a result, although nothing has failed.
	if step.Previous == "" && slices.Contains(step.Via, "failed") {
		return describe.NotReported
	}
	return cmp.Or(step.Previous, "-")
}
