package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

func newTextCommand() *cobra.Command {
	return group("text", "Read and erase the texts of proofs",
		`The ledger is permanent, so it contains only digests of what agents said. The region's voters keep the texts
beside the ledger. An operator can erase them there, and every proof stays valid.`,
		"  bizra text show 7564d2…\n  bizra ledger erase --session build-17 --operator-key operators/eu.key",
		newTextShowCommand())
}

// addTokenFlag adds --token, for commands that read what agents sent.
func (opts *clientOptions) addTokenFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&opts.token, "token", "", "reader token (default: $BIZRA_TOKEN)")
}

// shownText is a text in the output of `bizra text show --json`.
type shownText struct {
	SHA256 string `json:"sha256"` // digest of salt and text, as in the envelope
	Salt   string `json:"salt"`
	Text   string `json:"text"`
}

func newTextShowCommand() *cobra.Command {
	opts := &clientOptions{}
	cmd := &cobra.Command{
		Use:   "show DIGEST",
		Short: "Show the texts of a proof",
		Args:  takes("the digest of a proof's envelope, or its envelope_id"),
		Long: `show prints the texts of a proof and their SHA-256, which the proof contains. You need a reader token
("bizra token"), unless everybody may read the region's entries.`,
		Example: "  bizra text show 7564d2…",
		RunE: opts.onNode(func(cmd *cobra.Command, region *client.Client, args []string) error {
			texts, err := region.Texts(cmd.Context(), args[0], opts.token)
			if err != nil {
				return ifNotFound(err, "the region has no entry of a proof %s", args[0])
			}

			shown := make([]shownText, len(texts))
			for i := range texts {
				shown[i] = shownText{fmt.Sprintf("%x", texts[i].Sum()), fmt.Sprintf("%x", texts[i].Salt), texts[i].Text}
			}

			return show(cmd, shown, func(w io.Writer) {
				if len(shown) == 0 {
					fmt.Fprintln(w, "none: there were none, or they were erased")
				}
				for _, t := range shown {
					fmt.Fprintf(w, "%s\n  %q\n", t.SHA256, t.Text)
				}
			})
		}),
	}

	opts.addNodeFlag(cmd)
	opts.addTokenFlag(cmd)
	return cmd
}

type textEraseOptions struct {
	clientOptions
	operatorOptions

	session string
	agent   string
	reason  string
}

func newTextEraseCommand() *cobra.Command {
	opts := &textEraseOptions{}
	cmd := &cobra.Command{
		Use:   "erase [SHA256...]",
		Short: "Erase texts from every voter of the region",
		Args:  cobra.ArbitraryArgs,
		Long: `erase deletes texts by their SHA-256, which "bizra text show" prints, or all present texts of a session
or an agent. The order to erase them becomes an entry of the ledger. Each voter overwrites the texts on its disk as
soon as it has that entry, or when it is back if it was down. Copies elsewhere, such as bundles with texts and backups
of a node's home, are not erased.`,
		Example: `  bizra ledger erase 9d61… --operator-key operators/eu.key
  bizra ledger erase --agent alice --reason 'she asked for it' --operator-key operators/eu.key`,
		RunE: opts.onNode(opts.run),
	}

	opts.addNodeFlag(cmd)
	opts.addOperatorFlags(cmd)
	cmd.Flags().StringVar(&opts.session, "session", "", "erase all texts of this session")
	cmd.Flags().StringVar(&opts.agent, "agent", "", "erase all texts of the agent with this agent_id")
	cmd.Flags().StringVar(&opts.reason, "reason", "", "reason; the region keeps it as a text that can be erased too")
	return cmd
}

func (opts *textEraseOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	e := operate.Erasure{Texts: args, Session: opts.session, AgentID: opts.agent}
	// The action has a field for each way of naming texts that the user has used.
	if len(operate.Erase(e).Data) != 1 {
		return usagef("name either texts by their SHA-256, or a session with --session, or an agent with --agent")
	}
	e.Reason = opts.reason
	return opts.asOperator(cmd, region, operate.Erase(e), "the texts are being erased")
}
