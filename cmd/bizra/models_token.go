package main

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/service/gateway"
	"github.com/bizra/bizra/service/models"
	"github.com/bizra/bizra/service/userdir"
)

type modelsTokenOptions struct {
	folder      string
	passthrough string
}

func newModelsTokenCommand() *cobra.Command {
	opts := &modelsTokenOptions{}
	cmd := &cobra.Command{
		Use:   "token AGENT",
		Short: "Create a token with which an agent calls models through the gateway",
		Args:  takes("the agent's name, such as claude-code"),
		Long: `token prints a new token once, in the variables that OpenAI's and Anthropic's clients read. bizra
stores only its digest. Calls with the token are recorded as those of AGENT, and the guard judges their tool calls as
if they ran in --folder.

With --passthrough, the client keeps its own API key or login, and sends the token in the header Bizra-Token. Its
credentials go to that one backend, which has "key: passthrough" in models.yaml.`,
		Example: `  eval "$(bizra models token my-agent --folder ~/shop)"
  eval "$(bizra models token claude-code --passthrough anthropic)"`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.folder, "folder", ".", "folder in which the agent works")
	cmd.Flags().StringVar(&opts.passthrough, "passthrough", "", "the backend that gets the client's own credentials")
	cmd.AddCommand(newModelsTokenListCommand(), newModelsTokenRevokeCommand())
	return cmd
}

func newModelsTokenListCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the tokens of the gateway",
		Args:    takes(),
		Example: "  bizra models token list",
		Long:    "list shows the id, the agent and the folder of each token. The tokens themselves are not stored.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := userdir.Find()
			if err != nil {
				return err
			}

			tokens := gateway.Tokens(string(dir))
			return show(cmd, tokens, func(w io.Writer) {
				fmt.Fprintln(w, "ID\tAGENT\tCREATED\tFOLDER\tPASSTHROUGH")
				for _, t := range tokens {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n",
						t.ID, t.Agent, t.Created.Format(time.DateOnly), t.Folder, t.Passthrough)
				}
			})
		},
	}
}

func newModelsTokenRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "revoke ID",
		Short:   "Revoke a token of the gateway",
		Args:    takes("the token's id"),
		Example: "  bizra models token revoke 3fa1c07e",
		Long: "revoke deletes a token, so the gateway refuses its next request. " +
			"Without any token, the gateway closes its port.",
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := userdir.FindToChange()
			if err == nil {
				err = gateway.RevokeToken(string(dir), args[0])
			}
			if err != nil {
				return err
			}
			return showf(cmd, map[string]string{"revoked": args[0]}, "token %s is revoked\n", args[0])
		},
	}
}

func (opts *modelsTokenOptions) run(cmd *cobra.Command, args []string) error {
	dir, err := userdir.FindToChange()
	if err != nil {
		return err
	}

	gov, err := userdir.OpenGovernor()
	if err != nil {
		return err
	}

	config, err := gov.Models()
	if err != nil {
		return err
	}

	t := &gateway.Token{Agent: args[0], Folder: opts.folder, Passthrough: opts.passthrough}
	if t.Passthrough != "" && config.Backends[t.Passthrough].Key != models.Passthrough {
		return usagef("--passthrough %q: name a backend that has `key: passthrough` in models.yaml", t.Passthrough)
	}

	secret, err := gateway.AddToken(gov, t)
	if err != nil {
		return err
	}

	err = gateway.Check(cmd.Context(), dir, config.Address())
	if errors.Is(err, gateway.ErrPortTaken) {
		// The agent would send its token to whichever program has the port.
		revokeErr := gateway.RevokeToken(gov.Dir, t.ID)
		return errors.Join(err, revokeErr)
	}
	if err != nil {
		note(cmd, "%v", err)
	}

	note(cmd, "token %s is for the agent %s in %s; it is shown only now", t.ID, t.Agent, t.Folder)
	url := "http://" + config.Address()
	keys := "OPENAI_API_KEY=%[2]s ANTHROPIC_API_KEY=%[2]s"
	if t.Passthrough != "" {
		keys = "BIZRA_MODELS_TOKEN=%[2]s ANTHROPIC_CUSTOM_HEADERS='" + gateway.HeaderToken + ": %[2]s'"
	}
	if asJSON(cmd) {
		return show(cmd, map[string]string{"id": t.ID, "token": secret, "url": url}, nil)
	}

	// These lines are for a shell, and show would fold them.
	_, err = fmt.Fprintf(cmd.OutOrStdout(),
		"export OPENAI_BASE_URL=%[1]s/v1 ANTHROPIC_BASE_URL=%[1]s\nexport "+keys+"\n",
		url, secret)
	return err
}
