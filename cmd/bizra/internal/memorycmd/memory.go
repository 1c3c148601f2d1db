// Package memorycmd implements `bizra memory`, which searches and edits what agents remember.
package memorycmd

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/localapi"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	noteBytesMax = 64 << 10 // of standard input; the limit of a memory applies after masking
	scopeHelp    = "project, project:DIR, person or team:NAME"

	whatForgetLeaves = "The text may remain in the agent CLI's own transcripts, and remains in backups until their " +
		"next run."
)

type memoryOptions struct {
	target.Options

	limit int
	scope []string
	all   bool
}

// NewCmdMemory returns `bizra memory`.
func NewCmdMemory() *cobra.Command {
	return cli.Group("memory", "Search, add and erase agent memories",
		"Manage what your agents remember. Each memory belongs to a project, a person or a team. See "+
			"docs/agents/memory.md.",
		`  bizra memory add "The tests need Postgres: run docker compose up db first."
  bizra memory search testing with postgres
  bizra memory forget 7564d2a1`,
		newCmdSearch(),
		newCmdAdd(),
		newCmdShow(),
		newCmdForget(),
		newCmdLink(),
		newCmdExport(),
		newCmdImport(),
		newCmdServe(),
	)
}

func newCmdSearch() *cobra.Command {
	opts := &memoryOptions{}
	cmd := &cobra.Command{
		Use:   "search [WORDS]",
		Short: "Search memories, or list the most recent",
		Args:  cobra.ArbitraryArgs,
		Long: `Search project, personal and team memories, best match first. Without search terms, list the most recent
memories. With a login or --node, the search covers everything that your token can read.`,
		Example: "  bizra memory search testing with postgres",
		RunE:    opts.run,
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().IntVar(&opts.limit, "limit", 10, "maximum number of results")
	option.Restrict(cmd, "limit", &opts.limit, "must be at least 1", option.AtLeast(1))
	cmd.Flags().StringArrayVar(&opts.scope, "scope", nil, "search only this scope: "+scopeHelp+"; can be repeated")
	cmd.Flags().BoolVar(&opts.all, "all", false, "also search your other projects")
	cmd.MarkFlagsMutuallyExclusive("scope", "all")
	return cmd
}

// personMemory returns the memory of the person who works in this directory.
func personMemory(home *homedir.Home) *memory.Store {
	dir, _ := os.Getwd() // it fails only in a deleted directory, which is no project
	return memory.OfPerson(home, dir)
}

// readMemory reads with this machine's key, or from the node that the user named.
func readMemory[T any](
	cmd *cobra.Command,
	node *target.Options, here func(*memory.Store) (T, error), there func(*client.Client) (T, error),
) (none T, err error) {
	if _, local := node.WantsWorkstation(); local {
		home, err := homedir.OpenDefault()
		if err == nil {
			return here(personMemory(home))
		}
		if !errors.Is(err, homedir.ErrNotSetUp) {
			return none, err
		}
	}

	c, err := node.Dial(cmd, target.ReadRetriesMax)
	if err != nil {
		return none, err
	}
	defer c.Close()

	node.NoteSource(cmd)
	return there(c)
}

func (opts *memoryOptions) run(cmd *cobra.Command, args []string) error {
	degraded := ""
	ctx := client.OnDegradedSearch(cmd.Context(), func(reason string) { degraded = reason })
	q := wire.MemoryQuery{
		Query:  strings.Join(args, " "),
		Scopes: opts.scope,
		Limit:  opts.limit,
	}

	noneFound := "No memories found."
	here := func(s *memory.Store) ([]wire.Memory, error) {
		if opts.all {
			return s.Search(ctx, q)
		}

		// This advice applies only on a workstation.
		noneFound += " Use --all to search your other projects, or `bizra memory add TEXT` to add one.\n" +
			"If this project was copied or moved, run `bizra memory link DIR` to restore its memories."
		return s.Recall(ctx, q.Query, q.Limit, q.Scopes...)
	}
	there := func(region *client.Client) ([]wire.Memory, error) { return region.Recall(ctx, q, nil) }

	found, err := readMemory(cmd, &opts.Options, here, there)
	if err != nil {
		return err
	}

	if degraded != "" {
		cli.Note(cmd, "Search is degraded: %s.", terminal.Escape(degraded))
	}
	if len(found) == opts.limit && !cli.WantsJSON(cmd) {
		defer cli.Note(cmd, "There may be more results: increase --limit to see them.")
	}
	return cli.Show(cmd, append([]wire.Memory{}, found...), func(w io.Writer) {
		if len(found) == 0 {
			fmt.Fprintln(w, noneFound)
		}
		writeMemories(cmd, w, found...)
	})
}

// writeMemories prints each text indented below a line about it, so that no text can imitate such a line.
func writeMemories(cmd *cobra.Command, w io.Writer, list ...wire.Memory) {
	const indent = "    "
	width := terminal.TextWidth(cmd.OutOrStdout(), len(indent)+1)
	for i := range list {
		m := &list[i]
		fmt.Fprintf(w, "%.*s  %s  %s  %s\n",
			memory.IDDigits,
			terminal.Escape(m.ID), m.Time.Time().Local().Format(time.DateOnly), terminal.Escape(m.Scope),
			terminal.Escape(m.Author))
		for paragraph := range strings.SplitSeq(cmp.Or(m.Text, "(erased)"), "\n") {
			fmt.Fprintln(w, indent+strings.Join(terminal.Wrap(terminal.Escape(paragraph), width), "\n"+indent))
		}
	}
}

type memoryAddOptions struct {
	scope    []string
	replaces string
	until    string
	source   []string
}

func newCmdAdd() *cobra.Command {
	opts := &memoryAddOptions{}
	cmd := &cobra.Command{
		Use:   "add [TEXT]",
		Short: "Store a memory",
		Args:  cli.OptionalArg("quoted text"),
		Long: `Store a memory, with any secrets masked. Without TEXT, the command reads from standard input, which keeps
the text out of your shell history. Adding to a team scope prompts for your approver key's passphrase.
The region's readers and operators can read every scope.`,
		Example: `  bizra memory add "The tests need Postgres."
  bizra memory add "The tests need Postgres 17." --replaces 7564d2a1
  bizra memory add --scope team:shop --until 2027-03-01 < freeze.txt`,
		RunE: target.WithHome(opts.run),
	}

	addSingleScope(cmd, &opts.scope, "`scope` that can read the memory: "+scopeHelp+" (default: project)")
	cmd.Flags().StringVar(&opts.replaces, "replaces", "", "ID of the memory that this one replaces")
	cmd.Flags().StringVar(&opts.until, "until", "",
		"expiration, as a date such as 2027-03-01 or a duration such as 3d")
	cmd.Flags().StringArrayVar(&opts.source, "source", nil,
		"digest of an entry or memory that this memory is based on; can be repeated")
	return cmd
}

// addSingleScope adds --scope to a command that writes to one scope. The flag is a list, as in the other commands.
func addSingleScope(cmd *cobra.Command, scopes *[]string, help string) {
	cmd.Flags().StringArrayVar(scopes, "scope", nil, help)
	option.Restrict(cmd, "scope", scopes, "must be a single scope", func(s []string) bool { return len(s) == 1 })
}

func (opts *memoryAddOptions) memoryNote(cmd *cobra.Command, args []string) (n memory.Note, err error) {
	n = memory.Note{
		Text:     strings.Join(args, ""),
		Scope:    cmp.Or(cmp.Or(opts.scope...), memory.ScopeProject),
		Replaces: opts.replaces,
		Sources:  opts.source,
	}

	if d, err := format.ParseDuration(opts.until); err == nil {
		n.Until = time.Now().Add(d)
	} else if opts.until != "" {
		n.Until, err = time.ParseInLocation(time.DateOnly, opts.until, time.Local)
		if err != nil {
			return n, usage.Errorf("invalid --until %q: must be a date such as 2027-03-01, or a duration such as "+
				"3d", opts.until)
		}
	}

	if len(args) > 0 && n.Text != "-" {
		return n, nil
	}
	if terminal.Width(cmd.ErrOrStderr()) > 0 {
		cli.Note(cmd, "Reading from standard input. Press Ctrl-D to finish.")
	}

	text, err := cli.ReadInput(cmd, "-", noteBytesMax, "a memory", "")
	n.Text = string(text)
	return n, err
}

func (opts *memoryAddOptions) run(cmd *cobra.Command, home *homedir.Home, args []string) error {
	n, err := opts.memoryNote(cmd, args)
	if err != nil {
		return err
	}

	approve := func(call string) error { return approveMemory(cmd, home, call) }
	stored, err := personMemory(home).RememberApproved(cmd.Context(), n, approve)
	if err != nil {
		return err
	}

	result := map[string]any{
		"id":      stored.ID,
		"known":   stored.Known,
		"masked":  stored.Masked,
		"similar": append([]wire.Memory{}, stored.Similar...),
	}

	return cli.Show(cmd, result, func(w io.Writer) {
		verb := "remembered"
		if stored.Known {
			verb = "already remembered as"
		}
		fmt.Fprintf(w, "%s %.*s\n", verb, memory.IDDigits, stored.ID)
		if stored.Masked {
			fmt.Fprintln(w, "A secret in the text was masked.")
		}
		if len(stored.Similar) > 0 {
			fmt.Fprintln(w, "\nSimilar memories exist. Forget any that are no longer true:")
			writeMemories(cmd, w, stored.Similar...)
		}
	})
}

// approveMemory lets the person approve their own memory, as `bizra approve` would.
func approveMemory(cmd *cobra.Command, home *homedir.Home, id string) error {
	approver := localapi.LocalApprover(home, home.ApproverPath(), cli.UserAgent(cmd))
	call, err := approver.Find(cmd.Context(), id)
	if err != nil {
		return err
	}
	if err := callview.ShowForSigning(cmd, call, operate.ApproveOnce, false); err != nil {
		return err
	}
	return approver.Decide(cmd.Context(), call, operate.Decision{Choice: operate.ApproveOnce},
		cli.PassphraseOf(home.ApproverPath()))
}

func newCmdShow() *cobra.Command {
	opts := &target.Options{}
	cmd := &cobra.Command{
		Use:     "show ID",
		Short:   "Show a memory's author, sources and history",
		Args:    cli.ExactArgs("a memory ID or ID prefix"),
		Example: "  bizra memory show 7564d2a1",
		RunE: func(cmd *cobra.Command, args []string) error {
			here := func(s *memory.Store) (*wire.MemoryHistory, error) { return s.History(cmd.Context(), args[0]) }
			there := func(region *client.Client) (*wire.MemoryHistory, error) {
				return region.Memory(cmd.Context(), args[0], nil)
			}

			m, err := readMemory(cmd, opts, here, there)
			if err != nil {
				return err
			}
			return cli.Show(cmd, m, func(w io.Writer) { writeHistory(cmd, w, m) })
		},
	}

	opts.AddNodeFlag(cmd)
	return cmd
}

func writeHistory(cmd *cobra.Command, w io.Writer, m *wire.MemoryHistory) {
	line := func(name string, values ...string) {
		for _, value := range slices.DeleteFunc(values, func(v string) bool { return v == "" }) {
			fmt.Fprintf(w, "%-12s%s\n", name, terminal.Escape(value))
		}
	}

	writeMemories(cmd, w, m.Memory)
	fmt.Fprintln(w)
	line("id", m.ID)
	line("stored", fmt.Sprintf("%s, entry %d", m.Time.Time().Local().Format(time.DateTime), m.Index))
	line("author", strings.TrimSuffix(m.Author+", for "+m.Owner, ", for "+registry.SharedOwner))
	line("approver", m.Approver)
	line("source", m.Sources...)
	line("replaced by", m.ReplacedBy)
	if m.Until != 0 {
		line("until", m.Until.Time().Local().Format(time.DateTime))
	}
	if len(m.History) > 1 {
		fmt.Fprintln(w, "\nHistory, oldest first:")
		writeMemories(cmd, w, m.History...)
	}
}

type memoryForgetOptions struct {
	target.Options
	signing.OperatorOptions

	scope []string
	all   bool
	yes   bool
}

func newCmdForget() *cobra.Command {
	opts := &memoryForgetOptions{}
	cmd := &cobra.Command{
		Use:   "forget [ID]",
		Short: "Erase a memory, or all memories in a scope",
		Args:  cli.OptionalArg("a memory ID or ID prefix"),
		Long: `Erase a memory that you or your agents stored, including its earlier versions, from every voter in the
region. An operator can erase anyone's memory, with a login or --operator-key. The text remains in the
agent CLI's own transcripts, and in backups until their next run.`,
		Example: `  bizra memory forget 7564d2a1
  bizra memory forget --scope project
  bizra memory forget 7564d2a1 --context acme/eu`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddOperatorFlags(cmd)
	cmd.Flags().StringArrayVar(&opts.scope, "scope", nil, "erase all your memories in this "+
		"scope: "+scopeHelp+"; can be repeated")
	cmd.Flags().BoolVar(&opts.all, "all", false, "erase all your memories, in every scope")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	cmd.MarkFlagsMutuallyExclusive("scope", "all")
	return cmd
}

func (opts *memoryForgetOptions) run(cmd *cobra.Command, args []string) error {
	many := opts.all || len(opts.scope) > 0
	switch {
	case many == (len(args) > 0), slices.Contains(opts.scope, ""):
		return usage.Errorf("specify exactly one of: a memory ID, --scope SCOPE or --all")
	case many && (option.IsGiven(cmd, "node") || option.IsGiven(cmd, "operator-key")):
		return usage.Errorf("--scope and --all erase only your own memories in this machine's region: to erase all " +
			"of an agent's memories, an operator can run `bizra ledger erase`")
	case many:
		return target.WithHome(opts.forgetMany)(cmd, args)
	case opts.WantsRegion() || option.IsGiven(cmd, "operator-key"):
		return opts.OnNode(opts.forgetAsOperator)(cmd, args)
	}
	return target.WithHome(opts.forgetOwn)(cmd, args)
}

func (opts *memoryForgetOptions) forgetMany(cmd *cobra.Command, home *homedir.Home, _ []string) error {
	store := personMemory(home)
	owned, err := store.ListOwned(cmd.Context(), opts.scope...)
	if err != nil {
		return err
	}

	result := map[string]int{"forgotten": len(owned)}
	if len(owned) == 0 {
		return cli.Showf(cmd, result, "you have no matching memories\n")
	}

	agreed, err := cli.Preview(cmd, opts.yes, "Erase them?", "This permanently erases:\n%s", countByOrigin(owned))
	if !agreed {
		return err
	}
	if err := store.ForgetAll(cmd.Context(), owned); err != nil {
		return err
	}
	return cli.Showf(cmd, result, "forgot %s\n%s\n", formatMemoryCount(len(owned)), whatForgetLeaves)
}

// countByOrigin returns a line for each scope and author. The authors matter, because all agents that registered
// themselves have one owner.
func countByOrigin(memories []wire.Memory) string {
	counts := map[string]int{}
	for _, m := range memories {
		counts[m.Scope+" by "+m.Author]++
	}

	var lines []string
	for _, origin := range slices.Sorted(maps.Keys(counts)) {
		lines = append(lines, "  "+formatMemoryCount(counts[origin])+" in "+terminal.Escape(origin))
	}
	return strings.Join(lines, "\n")
}

// confirmForget shows a memory with its earlier versions, and asks the user. It leaves out their texts if nobody is
// asked, because the log of a script would keep what is to be erased.
func (opts *memoryForgetOptions) confirmForget(cmd *cobra.Command, m *wire.MemoryHistory) (bool, error) {
	versions := slices.DeleteFunc(slices.Clone(m.History), func(version wire.Memory) bool {
		return version.Index > m.Index
	})
	if !opts.yes && terminal.IsTerminal(cmd.InOrStdin()) {
		writeMemories(cmd, cmd.ErrOrStderr(), versions...)
	}

	return cli.Preview(cmd, opts.yes, "Erase it?", "This permanently erases memory %.*s in %s by %s: %s.",
		memory.IDDigits, terminal.Escape(m.ID), terminal.Escape(m.Scope), terminal.Escape(m.Author),
		format.Count(len(versions), "version", "versions"))
}

func (opts *memoryForgetOptions) forgetOwn(cmd *cobra.Command, home *homedir.Home, args []string) error {
	store := personMemory(home)
	m, err := store.History(cmd.Context(), args[0])
	if err != nil {
		return err
	}
	if agreed, err := opts.confirmForget(cmd, m); !agreed {
		return err
	}

	if err := store.Forget(cmd.Context(), m.ID); err != nil {
		return err
	}
	result := map[string]string{"forgotten": args[0]}
	return cli.Showf(cmd, result, "forgotten\n%s\n", whatForgetLeaves)
}

func (opts *memoryForgetOptions) forgetAsOperator(cmd *cobra.Command, region *client.Client, args []string) error {
	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	id := args[0]
	reader := operator.Key
	if cmp.Or(opts.Token, os.Getenv(target.TokenEnv)) != "" || opts.UsesLogin() {
		reader = nil // a token or a login gives the right to read
	}

	var agreed bool
	switch m, readErr := region.Memory(cmd.Context(), id, reader); {
	case readErr == nil:
		id = m.ID
		agreed, err = opts.confirmForget(cmd, m)
	case len(id) < 2*sha256.Size:
		return fmt.Errorf("%w; with the whole ID, an operator can erase a memory without reading it", readErr)
	default: // a whole id also works while the index does not
		agreed, err = cli.Preview(cmd, opts.yes, "Erase it?",
			"This permanently erases memory %s and its earlier versions. They could not be read from the node: "+
				"%v", id, readErr)
	}
	if !agreed {
		return err
	}

	r, err := operator.Do(cmd.Context(), operate.Action{Name: action.MemoryForget, Data: map[string]any{"memory": id}})
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, r, "forgotten")
}
