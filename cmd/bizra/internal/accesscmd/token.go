package accesscmd

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// NewCmdToken returns `bizra token`.
func NewCmdToken() *cobra.Command {
	return cli.Group("token", "Create a token for an HTTP client, or for an agent that calls models",
		`"bizra access list" shows the tokens, and "bizra access revoke" ends one.`,
		"  bizra token create --name prometheus --role agent", newCmdTokenCreate())
}

type tokenCreateOptions struct {
	target.Options
	signing.OperatorOptions

	name, role   string
	valid        time.Duration
	hash, holder string
	models       modelsTokenOptions
}

func newCmdTokenCreate() *cobra.Command {
	opts := &tokenCreateOptions{}
	cmd := &cobra.Command{
		Use:   "create --name NAME --role ROLE",
		Short: "Create a token, and print it once",
		Args:  cli.ExactArgs(),
		Long: `create prints a new token once. The region's ledger records its name, its role and its hash, which other
regions see too. A client sends it to any node of the region, as "Authorization: Bearer TOKEN".

  agent      sends proofs, and reads the state and the metrics of the region
  reader     also reads what agents sent
  approver   also sends approvals
  operator   also sends changes; creating it needs as many operators as a change of the voters
  models     calls models through this machine's gateway, as the agent NAME

Whatever the role, proofs, approvals and changes must be signed.

A token for models stays on this machine, and is printed in the variables that OpenAI's and Anthropic's clients read.
The guard judges its tool calls as if they ran in --folder. With --passthrough, the client keeps its own API key or
login for one backend, which has "key: passthrough" in models.yaml. Only a token with --shared-storage can use files,
responses and conversations that a backend stores. It can then read and delete those of all other tokens too.`,
		Example: `  bizra token create --name prometheus --role agent > token
  bizra token create --name auditor --role reader --valid 7d
  eval "$(bizra token create --role models --name my-agent --folder ~/shop)"`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	roles := append(roleWords(grant.KindToken), roleModels)
	choices := "one of " + strings.Join(roles, ", ")
	option.AddRequired(cmd, &opts.name, "name", "who gets the token", "say who gets the token, such as prometheus")
	option.AddRequired(cmd, &opts.role, "role", "what the token allows: "+choices, "name "+choices)
	option.Restrict(cmd, "role", &opts.role, "it must be "+choices, option.OneOf(append(roles, "")...))

	flags := cmd.Flags()
	flags.DurationVar(&opts.valid, "valid", 0, "how long the token counts (default: until it is revoked)")
	option.Restrict(cmd, "valid", &opts.valid, "it must be from 1s to 3650d", func(d time.Duration) bool {
		return !option.Given(cmd, "valid") || (d >= time.Second && d.Milliseconds() <= grant.DurationMillisMax)
	})
	flags.StringVar(&opts.hash, "hash", "", "with --cosigner: hash of the token that another operator has made")
	flags.StringVar(&opts.holder, "holder", "", "with --hash: public key of that operator")
	flags.StringVar(&opts.models.folder, "folder", ".", "for models: folder in which the agent works")
	flags.StringVar(&opts.models.passthrough, "passthrough", "",
		"for models: the backend that gets the client's own credentials")
	flags.BoolVar(&opts.models.sharedStorage, "shared-storage", false,
		"for models: allow the files, responses and conversations that backends store, of all tokens")
	return cmd
}

func (opts *tokenCreateOptions) run(cmd *cobra.Command, args []string) error {
	unfit := []string{"folder", "passthrough", "shared-storage"}
	if opts.role == roleModels {
		unfit = []string{"valid", "hash", "holder", "cosigner"}
	}
	for _, flag := range unfit {
		if option.Given(cmd, flag) {
			return usage.Errorf("--%s is not for a token with the role %s", flag, opts.role)
		}
	}

	if opts.role == roleModels {
		return opts.models.create(cmd, opts.name)
	}
	if err := grant.CheckName(opts.name); err != nil {
		return usage.Errorf("--name %q: %w", opts.name, err)
	}
	return opts.OnNode(opts.record)(cmd, args)
}

// record makes a token and records its hash in the region.
func (opts *tokenCreateOptions) record(cmd *cobra.Command, region *client.Client, _ []string) error {
	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	token, item := operator.NewToken(opts.name, grant.Role(opts.role), opts.valid)
	if opts.hash != "" || opts.holder != "" {
		return opts.cosign(cmd, operator, item)
	}

	_, err = operator.Grant(cmd.Context(), item)
	if _, waits := errors.AsType[*operate.MissingSignaturesError](err); waits {
		// The next operator's command is made from these flags. That operator signs for the hash, and never sees the
		// token.
		flags := cmd.Flags()
		err = errors.Join(err, flags.Set("hash", item.Key.String()), flags.Set("holder", item.Operator.String()))
	} else if err != nil {
		return err
	}

	result := map[string]string{"token": token, "name": opts.name, "role": opts.role}
	return cmp.Or(cli.Showf(cmd, result, "%s\n", token), err)
}

// cosign signs for the token that another operator has made.
func (opts *tokenCreateOptions) cosign(cmd *cobra.Command, operator *operate.Operator, item grant.Item) error {
	var hashErr, holderErr error
	item.Key, hashErr = federation.ParseKey(opts.hash)
	item.Operator, holderErr = federation.ParseKey(opts.holder)
	if hashErr != nil || holderErr != nil {
		return usage.Errorf("--hash and --holder: copy the whole command that the other operator sent you")
	}

	receipt, err := operator.Grant(cmd.Context(), item)
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, receipt, "token %s counts now", opts.name)
}
