package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/node/access"
	"github.com/bizra/bizra/sdk/go/client"
)

type tokenOptions struct {
	key    string
	valid  time.Duration
	origin string
}

func newTokenCommand() *cobra.Command {
	opts := &tokenOptions{}
	cmd := &cobra.Command{
		Use:   "token --key FILE --origin FEDERATION/REGION",
		Short: "Create a token for reading a region's entries",
		Args:  takes(),
		Long: `token creates a reader token. An HTTP client that sends it as "Authorization: Bearer TOKEN" can read
the entries of the region's ledger, with their payloads, until the token expires. The region's nodes must have the
public key of --key in their option --reader. The command itself needs no node.`,
		Example: `  bizra token --key reader.key --origin demo/eu --valid 1h
  curl -H "Authorization: Bearer $(bizra token --key reader.key --origin demo/eu)" \
      http://127.0.0.1:8420/tile/entries/000`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.key, "key", "", "reader key (file)")
	neededFlag(cmd, &opts.origin, "origin", "region whose entries you want to read: FEDERATION/REGION",
		"name the region whose entries you want to read, such as demo/eu\n"+lookalikes()["token"])
	cmd.Flags().DurationVar(&opts.valid, "valid", time.Hour, "how long the token is valid, at most a week")
	restrict(cmd, "valid", &opts.valid,
		fmt.Sprintf("it must be from 1s to %v", client.ReaderTokenLongest),
		between(time.Second, client.ReaderTokenLongest))
	cmd.AddCommand(newTokenAddCommand())
	return cmd
}

func (opts *tokenOptions) run(cmd *cobra.Command, _ []string) error {
	key, err := openKey("key", opts.key, "the reader key")
	if err != nil {
		return err
	}

	if name, region, _ := strings.Cut(opts.origin, "/"); !federation.IsName(name) || !federation.IsName(region) {
		return usagef("--origin %q: it must be FEDERATION/REGION, such as demo/eu", opts.origin)
	}

	expires := time.Now().Add(opts.valid)
	token, err := client.ReaderToken(key, opts.origin, expires)
	if err != nil {
		return err
	}

	return showf(cmd, map[string]string{"token": token, "expires": expires.UTC().Format(time.RFC3339)}, "%s\n",
		token)
}

type tokenAddOptions struct {
	name string
	role string
}

func newTokenAddCommand() *cobra.Command {
	opts := &tokenAddOptions{}
	cmd := &cobra.Command{
		Use:   "add FILE --name NAME --role ROLE",
		Short: "Create a token for the HTTP interface of a region, and add its hash to a file",
		Args:  takes("the token file"),
		Long: `add creates a token, prints it once, and adds its name, role and hash to FILE. Nodes with --tokens FILE
accept the token after a reload (SIGHUP). To revoke it, delete its line and reload again.

  agent      sends proofs and reads the state of the region
  reader     also reads what agents sent
  approver   also sends approvals
  operator   also changes agents, voters and rules

Whatever the role, proofs, approvals and changes must be signed.`,
		Example: "  bizra token add /etc/bizra/tokens --name grafana --role agent",
		RunE:    opts.run,
	}

	neededFlag(cmd, &opts.name, "name", "who gets the token",
		"say who gets the token; the log shows this name\n"+lookalikes()["token add"])
	neededFlag(cmd, &opts.role, "role", "what the token allows: agent, reader, approver or operator",
		"agent, reader, approver or operator")
	return cmd
}

func (opts *tokenAddOptions) run(cmd *cobra.Command, args []string) error {
	role, err := access.ParseRole(opts.role)
	if err != nil {
		return usagef("--role: %w", err)
	}

	secret, line, err := access.NewToken(opts.name, role)
	if err != nil {
		return usagef("--name: %w", err)
	}
	if err := access.AddToken(args[0], line); err != nil {
		return err
	}
	return showf(cmd, map[string]string{"token": secret, "name": opts.name, "role": role.String()}, "%s\n", secret)
}
