package accesscmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/gateway"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/internal/usage"
)

// roleModels is the role of the tokens of this machine's gateway. They are files, not grants of a ledger.
const roleModels = "models"

type modelsTokenOptions struct {
	dir           string
	passthrough   string
	sharedStorage bool
}

func listGatewayTokens(cmd *cobra.Command) error {
	dir, err := homedir.Find()
	if err != nil {
		return err
	}

	tokens := gateway.ListTokens(string(dir))
	return cli.Show(cmd, tokens, func(w io.Writer) {
		fmt.Fprintln(w, "ID\tAGENT\tCREATED\tDIRECTORY\tSHARED STORAGE\tPASSTHROUGH")
		for _, t := range tokens {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%t\t%s\n",
				t.ID, t.Agent, t.Created.Format(time.DateOnly), t.Dir, t.SharedStorage, t.Passthrough)
		}
	})
}

func isGatewayToken(id string) bool {
	dir, err := homedir.Find()
	return err == nil && slices.ContainsFunc(gateway.ListTokens(string(dir)), func(t *gateway.Token) bool {
		return t.ID == id
	})
}

func (opts *accessRevokeOptions) revokeGatewayTokens(cmd *cobra.Command, ids []string) error {
	dir, err := servicedir.FindWritable()
	if err != nil {
		return err
	}

	for _, id := range ids {
		if !isGatewayToken(id) {
			return usage.Errorf(
				"%q is not a model gateway token: revoke it separately", id)
		}
	}

	cli.Note(cmd, "This revokes the following model gateway tokens on this machine: %s.", strings.Join(ids, ", "))
	if agreed, err := opts.confirmRevocation(cmd); !agreed {
		return err
	}

	for _, id := range ids {
		if err := gateway.RevokeToken(string(dir), id); err != nil {
			return err
		}
	}
	return cli.Showf(cmd, map[string][]string{"revoked": ids}, "revoked %s\n", strings.Join(ids, ", "))
}

func (opts *modelsTokenOptions) create(cmd *cobra.Command, agent string) error {
	dir, err := servicedir.FindWritable()
	if err != nil {
		return err
	}

	home, err := homedir.OpenDefault()
	if err != nil {
		return err
	}

	config, err := home.Models()
	if err != nil {
		return err
	}

	t := &gateway.Token{
		Agent:         agent,
		Dir:           opts.dir,
		Passthrough:   opts.passthrough,
		SharedStorage: opts.sharedStorage,
	}
	if t.Passthrough != "" && config.Backends[t.Passthrough].Key != models.Passthrough {
		return usage.Errorf("--passthrough %q: specify a backend that has `key: passthrough` in models.yaml",
			t.Passthrough)
	}

	secret, err := gateway.AddToken(home, t)
	if err != nil {
		return err
	}

	err = gateway.Check(cmd.Context(), dir, config.Address())
	if errors.Is(err, gateway.ErrPortTaken) {
		// The agent would send its token to whichever program has the port.
		revokeErr := gateway.RevokeToken(home.Dir, t.ID)
		return errors.Join(err, revokeErr)
	}
	if err != nil {
		cli.Note(cmd, "%v", err)
	}

	cli.Note(cmd, "created token %s for agent %s in %s; it will not be shown again", t.ID, t.Agent, t.Dir)
	url := "http://" + config.Address()
	keys := "OPENAI_API_KEY=%[2]s ANTHROPIC_API_KEY=%[2]s"
	if t.Passthrough != "" {
		keys = "BIZRA_MODELS_TOKEN=%[2]s ANTHROPIC_CUSTOM_HEADERS='" + gateway.HeaderToken + ": %[2]s'"
	}
	if cli.WantsJSON(cmd) {
		return cli.Show(cmd, map[string]string{"id": t.ID, "token": secret, "url": url}, nil)
	}

	// These lines are for a shell, and show would fold them.
	_, err = fmt.Fprintf(cmd.OutOrStdout(),
		"export OPENAI_BASE_URL=%[1]s/v1 ANTHROPIC_BASE_URL=%[1]s\nexport "+keys+"\n",
		url, secret)
	return err
}
