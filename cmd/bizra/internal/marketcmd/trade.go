package marketcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// tradeOptions name the agent that acts in the market for its owner.
type tradeOptions struct {
	signing.AgentOptions
}

// addTradeFlags adds the flags of a command with which an agent acts in the market for its owner.
func (opts *tradeOptions) addTradeFlags(cmd *cobra.Command) {
	opts.AddNodeFlag(cmd)
	opts.AddSignerFlags(cmd)
	signing.HideClaims(cmd)
}

func readLicense(cmd *cobra.Command, region *client.Client, number int64) (*wire.License, error) {
	license, err := region.License(cmd.Context(), number)
	return license, target.IfNotFound(err, "license %d not found: run `bizra market licenses` to list all "+
		"licenses", number)
}

// loadSigner returns the agent whose key is in --key, or that of the login.
func (opts *tradeOptions) loadSigner(cmd *cobra.Command, region *client.Client) (client.Sender, error) {
	signer, err := opts.Signer()
	if err == nil && signer.Key == nil {
		err = opts.RequireKey(cmd, "specify the key file of one of the owner's agents, such as builder.key")
	}
	if err != nil {
		return signer, err
	}
	return signing.CompleteSender(cmd, region, signer)
}

// submitTrade signs a market action with the agent's key in --key, submits it, and prints the text that describe
// returns for its result.
func (opts *tradeOptions) submitTrade(
	cmd *cobra.Command, region *client.Client, a operate.Action, describe func(*outcome.Trade) string,
) error {
	signer, err := opts.loadSigner(cmd, region)
	if err != nil {
		return err
	}

	r, err := a.Submit(cmd.Context(), region, signer)
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, r, "%s", describe(cmp.Or(r.Market, &outcome.Trade{})))
}

// onLicense makes a command that acts on the license in its argument.
func (opts *tradeOptions) onLicense(
	c *cobra.Command, step func(cmd *cobra.Command, c *client.Client, number int64) error,
) *cobra.Command {
	c.Args = cli.ExactArgs("a license")
	c.RunE = opts.OnNode(func(cmd *cobra.Command, c *client.Client, args []string) error {
		number, err := parseLicense(args[0])
		if err != nil {
			return err
		}
		return step(cmd, c, number)
	})
	opts.addTradeFlags(c)
	return c
}

func parseLicense(arg string) (int64, error) {
	number, err := strconv.ParseInt(arg, 10, 64)
	if err != nil || number < 0 {
		return 0, usage.Errorf("invalid license number %q: run `bizra market licenses` to list all licenses", arg)
	}
	return number, nil
}

type repriceOptions struct {
	tradeOptions

	price string
}

func newCmdReprice() *cobra.Command {
	opts := &repriceOptions{}
	cmd := opts.onLicense(&cobra.Command{
		Use:   "reprice LICENSE",
		Short: "Change a license's price, or renew it at the same price",
		Long:  "Declare a price for a license, which renews it for a day. Buyers pay a higher price only after a minute.",
		Example: "  bizra market reprice 7 --key builder.key --agent-id builder             # renew for " +
			"another day\n  bizra market reprice 7 --price 25 --key builder.key --agent-id builder",
	}, opts.run)

	option.AddCredits(cmd, &opts.price, "price", "your sale price for the license, in `credits` (default: unchanged)")
	return cmd
}

func (opts *repriceOptions) run(cmd *cobra.Command, region *client.Client, number int64) error {
	price, given := option.Credits(opts.price)
	if !given {
		license, err := readLicense(cmd, region, number)
		if err != nil {
			return err
		}
		price = license.Price
	}

	return opts.submitTrade(cmd, region, operate.Reassess(number, price), func(*outcome.Trade) string {
		return fmt.Sprintf("license %d is priced at %s", number, countCredits(price))
	})
}

type marketReleaseOptions struct {
	tradeOptions

	yes bool
}

func newCmdRelease() *cobra.Command {
	opts := &marketReleaseOptions{}
	cmd := opts.onLicense(&cobra.Command{
		Use:     "release LICENSE",
		Short:   "Release a license without a refund",
		Example: "  bizra market release 7 --key builder.key --agent-id builder",
	}, opts.run)

	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

func (opts *marketReleaseOptions) run(cmd *cobra.Command, region *client.Client, number int64) error {
	license, err := readLicense(cmd, region, number)
	if err != nil {
		return err
	}

	agreed, err := cli.Preview(cmd, opts.yes, "Release it?",
		"This releases license %d, held by %s, for %s of %s, priced at %s. There is no refund.",
		number, terminal.Escape(license.Owner), format.Count(license.Quantity, "unit", "units"),
		terminal.Escape(license.Resource), countCredits(license.Price))
	if !agreed {
		return err
	}

	return opts.submitTrade(cmd, region, operate.Release(number), func(*outcome.Trade) string {
		return fmt.Sprintf("license %d released", number)
	})
}

type marketPayOptions struct {
	signing.OperatorOptions
	tradeOptions

	yes bool
}

func newCmdPay() *cobra.Command {
	opts := &marketPayOptions{}
	cmd := &cobra.Command{
		Use:   "pay OWNER CREDITS",
		Short: "Pay credits to an owner",
		Args:  cli.ExactArgs("an owner", "credits"),
		Example: "  bizra market pay acme 500 --operator-key operators/eu.key\n" +
			"  bizra market pay acme 2.5 --key builder.key --agent-id builder",
		RunE: opts.OnNode(opts.run),
	}

	opts.addTradeFlags(cmd)

	cmd.Flags().StringVar(&opts.OperatorKey, "operator-key", "", "path to an operator key file, to pay from the "+
		"treasury (default: from your login)")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

func (opts *marketPayOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	if args[0] == "" {
		return usage.Errorf("the recipient is empty: specify the name of an owner")
	}

	amount, err := market.ParseCredits(args[1])
	if err != nil {
		return usage.Mark(err)
	}

	byOperator := opts.OperatorKey != ""
	byAgent := opts.Key != ""
	if mine, _ := target.Login(cmd); mine != nil && !byOperator && !byAgent { // dial has opened it
		byOperator = mine.IsOperator()
		byAgent = !byOperator
	}
	if byOperator == byAgent {
		return usage.Errorf(
			"specify either --key FILE to pay from an agent owner's account, or --operator-key FILE to pay from the " +
				"treasury")
	}

	source := "your account"
	if byOperator {
		source = "the treasury"
	}

	// The market pays any name, so a typing error would send the credits to nobody.
	if isUnknownOwner(cmd.Context(), region, args[0]) {
		cli.Note(cmd, "warning: %q has no agent and no account in this region: check the name", args[0])
	}

	agreed, err := cli.Preview(cmd, opts.yes, "Send the payment?",
		"This pays %s from %s to %s. Payments are final.", countCredits(amount), source, args[0])
	if !agreed {
		return err
	}

	payment := operate.Pay(args[0], amount)
	paid := fmt.Sprintf("%s paid to %s", countCredits(amount), args[0])
	if byOperator {
		return opts.SubmitAndShow(cmd, region, payment, "%s", paid)
	}
	return opts.submitTrade(cmd, region, payment, func(*outcome.Trade) string { return paid })
}

// isUnknownOwner reports whether the region confirms that a name has neither an account nor an agent.
func isUnknownOwner(ctx context.Context, region *client.Client, name string) bool {
	if _, err := region.Holder(ctx, name); !errors.Is(err, wire.ErrNotFound) {
		return false
	}

	agents, err := lint.Agents(ctx, region)
	return err == nil && !slices.ContainsFunc(agents, func(a wire.Agent) bool { return a.Owner == name })
}
