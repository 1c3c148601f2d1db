package memorycmd

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/localapi"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const importBytesMax = 64 << 20

func formatMemoryCount(n int) string { return format.Count(n, "memory", "memories") }

type memoryLinkOptions struct {
	move bool
	none bool
	yes  bool
}

func newCmdLink() *cobra.Command {
	opts := &memoryLinkOptions{}
	cmd := &cobra.Command{
		Use:   "link [DIR | NAME | team:NAME]",
		Short: "Share a project's memories across clones or with a team",
		Args:  cli.OptionalArg("a directory, a project name or team:NAME"),
		Long: `Link the current project to another clone, or to the directory it was moved from. A directory argument
must contain a slash. If you have deleted the project and cloned it again at the same path, pass ./ as the
directory. Without an argument, print the command to run on your other machines in the same region.

With team:NAME, the project's new memories are stored in that team's scope, and new sessions receive the
team's memories. Existing memories are not moved, and remain readable from this directory.`,
		Example: `  bizra memory link ~/shop
  bizra memory link
  bizra memory link team:shop --move`,
		RunE: target.WithHome(opts.run),
	}

	cmd.Flags().BoolVar(&opts.move, "move", false,
		"copy existing memories to the linked scope under your name, and erase the originals and their history")
	cmd.Flags().BoolVar(&opts.none, "none", false, "remove the links without erasing any memories")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "with --move, skip the confirmation prompt")
	cmd.MarkFlagsMutuallyExclusive("move", "none")
	return cmd
}

func (opts *memoryLinkOptions) run(cmd *cobra.Command, home *homedir.Home, args []string) error {
	ctx := cmd.Context()
	store := personMemory(home)
	target := strings.Join(args, "")
	if opts.none && target != "" {
		return usage.Errorf("--none does not accept an argument")
	}
	if opts.move {
		if agreed, err := opts.confirmMove(cmd, store, target); !agreed {
			return err
		}
	}
	if opts.none || target != "" {
		if err := store.Link(ctx, target); err != nil {
			return err
		}
	}

	scopes, err := store.ProjectScopes()
	if err != nil {
		return err
	}
	earlier, err := store.ListLeftBehind(ctx)
	if err == nil && opts.move {
		err = store.Move(ctx, earlier, approveMemories(cmd, home))
	}
	if err != nil {
		return err
	}

	result := map[string]any{"scope": scopes[0], "reads": scopes, "earlier": len(earlier), "moved": opts.move}
	return cli.Show(cmd, result, func(w io.Writer) {
		fmt.Fprintf(w, "This project's memories are stored in %s. In another clone, run:\n  %s\n",
			terminal.Escape(scopes[0]), format.Command("bizra memory link "+format.Shell(terminal.Escape(scopes[0]))))
		if opts.move {
			fmt.Fprintf(w, "Moved %s there.\n", formatMemoryCount(len(earlier)))
		} else if len(earlier) > 0 {
			fmt.Fprintf(w, "To also move %s created before the link, run `bizra memory link --move`.\n",
				formatMemoryCount(len(earlier)))
		}
	})
}

// confirmMove asks before anything changes, also the link. It does not ask if there is nothing to move.
func (opts *memoryLinkOptions) confirmMove(cmd *cobra.Command, store *memory.Store, target string) (bool, error) {
	affected, err := store.ListLeftBehind(cmd.Context())
	if target != "" { // a new link can leave everything behind that the project has now
		affected, err = store.ListOwned(cmd.Context(), memory.ScopeProject)
	}
	if err != nil || len(affected) == 0 {
		return err == nil, err
	}

	return cli.Preview(cmd, opts.yes, "Move them?",
		"This copies the current versions of these memories under your name, and permanently erases the originals "+
			"and their history:\n%s", countByOrigin(affected))
}

// approveMemories shows all remaining memories when the first one waits. One passphrase then approves them.
func approveMemories(cmd *cobra.Command, home *homedir.Home) memory.Approve {
	var key pci.Signer
	return func(id string, rest []wire.Memory) error {
		approver := localapi.LocalApprover(home, home.ApproverPath(), cli.UserAgent(cmd))
		call, err := approver.Find(cmd.Context(), id)
		if err != nil {
			return err
		}

		// The person sees the memory and not the call, and any agent can ask under an id that it has seen.
		if !call.Local {
			return fmt.Errorf("request %s no longer belongs to this machine, so it was not approved", call.ID)
		}
		if err := call.Check(operate.ApproveOnce); err != nil {
			return err
		}
		if approver.Open == nil {
			return operate.ErrNoApproverKey
		}

		if key == nil {
			writeMemories(cmd, cmd.ErrOrStderr(), rest...)
			cli.Note(cmd, "Entering your passphrase approves the %s listed above.", formatMemoryCount(len(rest)))
			if key, err = approver.Open(cli.PassphraseOf(home.ApproverPath())); err != nil {
				return err
			}
		}

		approver.Open = func(operate.Passphrase) (pci.Signer, error) { return key, nil }
		return approver.Decide(cmd.Context(), call, operate.Decision{Choice: operate.ApproveOnce}, nil)
	}
}

type memoryExportOptions struct {
	scope []string
}

func newCmdExport() *cobra.Command {
	opts := &memoryExportOptions{}
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Export your memories as JSON Lines",
		Args:  cli.ExactArgs(),
		Long: `Print every memory that you and your agents have stored and not erased, oldest first. This includes
replaced and expired memories, but not your teammates' memories. Agents can read the exported file, and
"bizra memory forget" cannot erase it.`,
		Example: "  bizra memory export > memories.jsonl\n  bizra memory export --scope project > shop.jsonl",
		RunE:    target.WithHome(opts.run),
	}

	cmd.Flags().StringArrayVar(&opts.scope, "scope", nil, "export only this scope: "+scopeHelp+"; can be repeated")
	return cmd
}

func (opts *memoryExportOptions) run(cmd *cobra.Command, home *homedir.Home, _ []string) error {
	owned, err := personMemory(home).ListOwned(cmd.Context(), opts.scope...)
	if err != nil {
		return err
	}

	withheld, revoked := 0, 0
	lines := terminal.NewJSONEncoder(cmd.OutOrStdout())
	for _, m := range owned {
		if err := lines.Encode(m); err != nil {
			return err
		}
		if m.Text == "" {
			withheld++
		} else if m.Revoked {
			revoked++
		}
	}

	if withheld > 0 {
		cli.Note(cmd, "The export omits the text of %s, because you are not on the team.", formatMemoryCount(withheld))
	}
	if revoked > 0 {
		cli.Note(cmd, "The export has %s of revoked agents, which searches leave out. Review the lines with "+
			`"revoked" before you import them.`, formatMemoryCount(revoked))
	}
	return nil
}

type memoryImportOptions struct {
	scope []string
	yes   bool
}

func newCmdImport() *cobra.Command {
	opts := &memoryImportOptions{}
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Import memories from an export",
		Args:  cli.ExactArgs("a file from `bizra memory export`, or - for standard input"),
		Long: `Import memories under your name and with today's date. Review a file from someone else before importing
it. Replaced and expired memories are skipped, and importing the same file twice is safe. Each line
requires only {"text": "…"}.

Without --scope, each line specifies its own scope. If any line targets a scope other than this project,
the command lists the scopes and prompts for confirmation.`,
		Example: "  bizra memory import memories.jsonl\n  bizra memory import shop.jsonl --scope project",
		RunE:    target.WithHome(opts.run),
	}

	addSingleScope(cmd, &opts.scope, "store every memory in this `scope` instead of its own: "+scopeHelp)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "accept the scopes in the file without prompting")
	return cmd
}

func (opts *memoryImportOptions) run(cmd *cobra.Command, home *homedir.Home, args []string) error {
	file, err := cli.ReadInput(cmd, args[0], importBytesMax, "a memory export", "")
	if err != nil {
		return err
	}
	memories, err := memory.ParseExport(bytes.NewReader(file))
	if err != nil {
		return err
	}

	if agreed, err := opts.confirmScopes(cmd, memories); !agreed {
		return err
	}

	count, err := personMemory(home).Import(cmd.Context(), memories, cmp.Or(opts.scope...), approveMemories(cmd, home))
	if err != nil {
		return err
	}
	return cli.Showf(cmd, count, "stored %s; %d already present; %d skipped as replaced, expired or empty\n",
		formatMemoryCount(count.Stored), count.Known, count.Skipped)
}

// confirmScopes asks for confirmation before importing memories that other projects can read, because the file may be
// untrusted.
func (opts *memoryImportOptions) confirmScopes(cmd *cobra.Command, memories []wire.Memory) (bool, error) {
	counts := memory.CountByScope(memories)
	staysInProject := len(counts) == 0 || (len(counts) == 1 && counts[memory.ScopeProject] > 0)
	if cmp.Or(opts.scope...) != "" || staysInProject {
		return true, nil
	}

	var lines []string
	for _, scope := range slices.Sorted(maps.Keys(counts)) {
		lines = append(lines, "  "+formatMemoryCount(counts[scope])+" in "+terminal.Escape(scope))
	}
	return cli.Preview(cmd, opts.yes, "Store them?",
		"The file specifies these scopes, and sessions that read them will receive its memories; use --scope to "+
			"override:\n%s",
		strings.Join(lines, "\n"))
}
