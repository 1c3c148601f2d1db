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

type accessTokenOptions struct {
	target.Options
	signing.OperatorOptions

	name, role   string
	owner        string
	valid        time.Duration
	hash, holder string
	models       modelsTokenOptions
}

func newCmdAccessToken() *cobra.Command {
	opts := &accessTokenOptions{}
	cmd := &cobra.Command{
		Use:   "token --name NAME --role ROLE",
		Short: "Create a token for an HTTP client or a model client",
		Args:  cli.ExactArgs(),
		Long: `Create a token and print it once. Clients send it to any node in the region as
"Authorization: Bearer TOKEN". The token's name, role and hash are recorded in the ledger, where
other regions can see them.

Roles:
  agent      can submit proofs and read the region's state and metrics
  reader     can also read what agents submitted
  approver   like agent, but can also submit approvals, and read the requests of --owner's approvers
  operator   can do all that and submit changes; requires as many operator signatures as a voter change
  models     can call models through this machine's gateway as the agent NAME

Proofs, approvals and changes must be signed regardless of the role.

With --role models, the command prints environment variables for the OpenAI and Anthropic clients.
The token is valid only on this machine. Three flags apply to this role:

  --dir             The guard evaluates the model's tool calls as if they ran in this directory.
  --passthrough     The client sends its own API key or login to this backend. The backend must
                    have "key: passthrough" in models.yaml.
  --shared-storage  The client can use files, responses and conversations that a backend stores.
                    This includes reading and deleting data stored with any other token.`,
		Example: `  bizra access token --name prometheus --role agent > token
  bizra access token --name auditor --role reader --valid 7d
  eval "$(bizra access token --role models --name my-agent --dir ~/shop)"`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	roles := append(roleNames(grant.KindToken), roleModels)
	choices := "one of " + strings.Join(roles, ", ")
	option.AddRequired(cmd, &opts.name, "name", "name of the token holder",
		"specify the token holder, such as prometheus")
	option.AddRequired(cmd, &opts.role, "role", "token role: "+choices, "specify "+choices)
	option.Restrict(cmd, "role", &opts.role, "must be "+choices, option.OneOf(append(roles, "")...))

	flags := cmd.Flags()
	flags.DurationVar(&opts.valid, "valid", 0, "token lifetime (default: until revoked)")
	option.Restrict(cmd, "valid", &opts.valid, "must be between 1s and 3650d", func(d time.Duration) bool {
		return !option.IsGiven(cmd, "valid") || (d >= time.Second && d.Milliseconds() <= grant.DurationMillisMax)
	})
	flags.StringVar(&opts.owner, "owner", "",
		"owner of the approver keys whose requests the token can read (approver role only)")
	flags.StringVar(&opts.hash, "hash", "", "hash of a token created by another operator (with --cosigner)")
	flags.StringVar(&opts.holder, "holder", "", "public key of the operator who created the token (with --hash)")
	flags.StringVar(&opts.models.dir, "dir", ".", "agent's working directory (models role only)")
	flags.StringVar(&opts.models.passthrough, "passthrough", "",
		"backend that receives the client's own credentials (models role only)")
	flags.BoolVar(&opts.models.sharedStorage, "shared-storage", false,
		"allow access to the files, responses and conversations that backends store for any token (models role only)")
	return cmd
}

func (opts *accessTokenOptions) run(cmd *cobra.Command, args []string) error {
	unfit := []string{"dir", "passthrough", "shared-storage"}
	if opts.role == roleModels {
		unfit = []string{"valid", "hash", "holder", "cosigner"}
	}
	if opts.role != string(grant.Approver) {
		unfit = append(unfit, "owner")
	}
	for _, flag := range unfit {
		if option.IsGiven(cmd, flag) {
			return usage.Errorf("--%s does not apply to tokens with the %s role", flag, opts.role)
		}
	}

	if opts.role == roleModels {
		return opts.models.create(cmd, opts.name)
	}
	if err := grant.CheckName(opts.name); err != nil {
		return usage.Errorf("--name %q: %w", opts.name, err)
	}
	return opts.OnNode(opts.createAndRecord)(cmd, args)
}

// createAndRecord makes a token and records its hash in the region.
func (opts *accessTokenOptions) createAndRecord(cmd *cobra.Command, region *client.Client, _ []string) error {
	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	token, item := operator.NewToken(opts.name, grant.Role(opts.role), opts.valid)
	item.Owner = opts.owner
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
func (opts *accessTokenOptions) cosign(cmd *cobra.Command, operator *operate.Operator, item grant.Item) error {
	var hashErr, holderErr error
	item.Key, hashErr = federation.ParseKey(opts.hash)
	item.Operator, holderErr = federation.ParseKey(opts.holder)
	if hashErr != nil || holderErr != nil {
		return usage.Errorf("invalid --hash or --holder: copy the entire command that the other operator sent you")
	}

	receipt, err := operator.Grant(cmd.Context(), item)
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, receipt, "token %s is now active", opts.name)
}
