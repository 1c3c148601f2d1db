// Package marketcmd implements `bizra market`, which shows the compute market of a region, and trades in it.
package marketcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// NewCmdMarket returns `bizra market`.
func NewCmdMarket() *cobra.Command {
	return cli.Group("market", "Trade licenses in a region's compute market",
		`A license entitles its holder to a number of units of a resource. The holder declares a price, pays 5% of
that price in tax each hour, and must sell to anyone who offers it, down to its floor: 65% of an equal
share. A step with --resource requires a license. Amounts are in credits, such as 2.5. Balances are shown
rounded down, and --json has the exact amounts. See docs/reference/market.md for the rules.`,
		`  bizra market show
  bizra market pay acme 500 --operator-key operators/eu.key    # from the treasury
  bizra market buy gpu 4 --price 20
  bizra market licenses --resource gpu
  bizra market buy 7 --price 25 --key builder.key --agent-id builder`,
		newCmdShow(), newCmdHolders(), newCmdLicenses(), newCmdEpochs(),
		newCmdReprice(), newCmdBuy(), newCmdRelease(),
		newCmdPay())
}

func newCmdShow() *cobra.Command {
	opts := &target.Options{}
	return opts.AddReadFlags(&cobra.Command{
		Use:     "show",
		Short:   "Show the state of the market",
		Args:    cli.ExactArgs(),
		Example: "  bizra market show\n  bizra market show --json",
		RunE: target.ReadAndShow(opts,
			func(cmd *cobra.Command, region *client.Client, _ []string) (*wire.Market, error) {
				m, err := region.Market(cmd.Context())
				return m, target.IfNotFound(err,
					"the region has no market: an operator can create one with `bizra federation propose "+
						"--market-supply 1000000 --market-resource gpu=64@2.5`")
			}, printMarket),
	})
}

func printMarket(w io.Writer, m *wire.Market) {
	held := m.Supply - m.Treasury - m.Pot
	fmt.Fprintf(w, "region\t%s\n", m.Region)
	fmt.Fprintf(w, "credits\t%s: %s in the treasury, %s held by owners, %s in tax awaiting payout\n",
		credits(m.Supply), market.FormatRounded(m.Treasury), market.FormatRounded(held), market.FormatRounded(m.Pot))
	fmt.Fprintf(w, "holders\t%d, with a declared value of %s\n", m.Holders, countCredits(m.Declared))
	fmt.Fprintf(w, "Gini\t%s (at most %.2f whenever every holder has claimed its floor)\n",
		formatGini(m.Gini), market.Gini(m.GiniLimit).Float64())
	fmt.Fprintf(w, "epochs\t%d settled; the next settles on the first proof after %s\n",
		m.Epoch, describe.Timestamp(m.NextEpoch.String()))
	fmt.Fprintf(w, "as of\t%s\n", describe.LogTime(m.LogTime.String()))
	fmt.Fprintln(w, "\nRESOURCE\tUNITS\tLICENSED\tFREE\tCREDITS PER UNIT\tGINI")
	for _, r := range m.Resources {
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%s\t%s\n",
			r.Resource, r.Capacity, r.Issued, max(0, r.Capacity-r.Issued), credits(r.Price), formatGini(r.Gini))
	}
}

func credits(micro int64) string { return market.FormatCredits(micro) }

// countCredits returns an amount with its noun, such as "1 credit" and "2.5 credits".
func countCredits(micro int64) string {
	if micro == market.Credit {
		return "1 credit"
	}
	return credits(micro) + " credits"
}

// formatGini formats a coefficient that is in millionths.
func formatGini(ppm int64) string { return fmt.Sprintf("%.3f", market.Gini(ppm).Float64()) }

type marketHoldersOptions struct {
	target.Options

	after string
	limit int
}

func newCmdHolders() *cobra.Command {
	opts := &marketHoldersOptions{}
	cmd := opts.AddReadFlags(&cobra.Command{
		Use:     "holders [OWNER]",
		Short:   "List owners and their holdings, or show one owner",
		Long:    "List owners and their holdings, or show one owner. RECALLED counts the units recalled today (UTC).",
		Args:    cli.OptionalArg("an owner"),
		Example: "  bizra market holders\n  bizra market holders acme --json",
		RunE:    target.ReadAndShow(&opts.Options, opts.read, printHolders),
	})

	option.AddPageLimit(cmd, &opts.limit)
	cmd.Flags().StringVar(&opts.after, "after", "", "start after this owner")
	return cmd
}

func (opts *marketHoldersOptions) read(
	cmd *cobra.Command, region *client.Client, args []string,
) (*wire.Holders, error) {
	if len(args) == 1 {
		h, err := region.Holder(cmd.Context(), args[0])
		err = target.IfNotFound(err, "owner %q has no holdings in the market: run `bizra market holders` to list all "+
			"holders",
			args[0])
		return &wire.Holders{Holders: []wire.Holder{*h}}, err
	}

	return readHolders(cmd.Context(), region, opts.after, opts.limit)
}

// readHolders returns the first limit owners after the given one, or all of them if limit is 0.
func readHolders(ctx context.Context, region *client.Client, after string, limit int) (*wire.Holders, error) {
	all := &wire.Holders{Holders: []wire.Holder{}}
	err := target.ForEachPage(limit, after, func(after string, limit int) (string, error) {
		page, err := region.Holders(ctx, after, limit)
		all.Holders = append(all.Holders, page.Holders...)
		all.Next = page.Next
		return page.Next, err
	})
	return all, err
}

// printHolders prints a row for each owner, and another for each further resource that it holds.
func printHolders(w io.Writer, all *wire.Holders) {
	cli.WriteHeader(w, len(all.Holders), "holders",
		"OWNER\tCREDITS\tDECLARED\tRESOURCE\tUNITS\tFLOOR\tRECALLED\tLICENSE IDS")
	for _, h := range all.Holders {
		account := fmt.Sprintf("%s\t%s\t%s", h.Owner, market.FormatRounded(h.Balance), credits(h.Declared))
		licenses := cmp.Or(formatNumbers(h.Licenses), "-")
		if len(h.Holdings) == 0 {
			fmt.Fprintf(w, "%s\t-\t-\t-\t-\t%s\n", account, licenses)
		}

		// The region resets the recalls only at an owner's next transaction.
		record := operate.ToHolder(&h)
		recalled := record.RecalledAt(time.Now().UnixMilli())
		for _, held := range h.Holdings {
			resource, _ := market.ParseResource(held.Resource)
			fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%d\t%s\n",
				account, held.Resource, held.Units, held.Floor, recalled[resource], licenses)
			account, licenses = "\t\t", ""
		}
	}
}

func formatNumbers(list []int64) string {
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ", "), "[]")
}

type marketLicensesOptions struct {
	target.Options

	resource string
	unpaid   []int64 // license numbers
}

func newCmdLicenses() *cobra.Command {
	opts := &marketLicensesOptions{}
	cmd := opts.AddReadFlags(&cobra.Command{
		Use:   "licenses",
		Short: "List licenses and their prices",
		Args:  cli.ExactArgs(),
		Long: `List all licenses, lowest unit price first. A holder sells only the units that it has above its floor.
An expired or unpaid license stays listed until the next epoch, but its units cost the region's price.`,
		Example: "  bizra market licenses --resource gpu",
		RunE:    target.ReadAndShow(&opts.Options, opts.read, opts.print),
	})

	cmd.Flags().StringVar(&opts.resource, "resource", "", "list only licenses for this resource")
	return cmd
}

func (opts *marketLicensesOptions) read(
	cmd *cobra.Command, region *client.Client, _ []string,
) (*wire.Licenses, error) {
	if _, ok := market.ParseResource(opts.resource); opts.resource != "" && !ok {
		return nil, usage.Errorf("invalid --resource %q: %s", opts.resource, option.ResourceRule())
	}

	licenses, err := operate.ReadLicenses(cmd.Context(), region)
	if err != nil {
		return nil, err
	}
	opts.unpaid, err = operate.UnpaidLicenses(cmd.Context(), region, licenses, time.Now().UnixMilli())
	if err != nil {
		return nil, err
	}

	licenses = slices.DeleteFunc(licenses, func(l wire.License) bool {
		return opts.resource != "" && l.Resource != opts.resource
	})

	unitPrice := func(l wire.License) float64 { return float64(l.Price) / float64(l.Quantity) }
	slices.SortStableFunc(licenses, func(a, b wire.License) int {
		return cmp.Or(strings.Compare(a.Resource, b.Resource), cmp.Compare(unitPrice(a), unitPrice(b)))
	})
	return &wire.Licenses{Licenses: licenses}, nil
}

func (opts *marketLicensesOptions) print(w io.Writer, all *wire.Licenses) {
	cli.WriteHeader(w, len(all.Licenses), "licenses", "LICENSE\tRESOURCE\tUNITS\tPRICE\tPER UNIT\tOWNER\tEXPIRES")
	for _, l := range all.Licenses {
		expires := describe.Timestamp(l.Lapses.String())
		switch {
		case slices.Contains(opts.unpaid, l.Number):
			expires = "unpaid"
		case !time.Now().Before(l.Lapses.Time()):
			expires = "expired"
		}

		fmt.Fprintf(w, "%d\t%s\t%d\t%s\t%s\t%s\t%s\n",
			l.Number, l.Resource, l.Quantity, credits(l.Price), market.FormatRounded(l.Price/l.Quantity),
			l.Owner, expires)
	}
}

type marketEpochsOptions struct {
	target.Options

	limit int
}

func newCmdEpochs() *cobra.Command {
	opts := &marketEpochsOptions{}
	cmd := opts.AddReadFlags(&cobra.Command{
		Use:     "epochs",
		Short:   "List hourly settlements, most recent first",
		Args:    cli.ExactArgs(),
		Example: "  bizra market epochs --limit 24",
		RunE:    target.ReadAndShow(&opts.Options, opts.read, printEpochs),
	})

	option.AddPageLimit(cmd, &opts.limit)
	return cmd
}

func (opts *marketEpochsOptions) read(cmd *cobra.Command, region *client.Client, _ []string) (*wire.Epochs, error) {
	all := &wire.Epochs{Epochs: []outcome.Epoch{}}
	err := target.ForEachPage(opts.limit, new(int64), func(from *int64, limit int) (*int64, error) {
		page, err := region.Epochs(cmd.Context(), *from, limit)
		all.Epochs = append(all.Epochs, page.Epochs...)
		all.Next = page.Next
		return page.Next, err
	})
	return all, err
}

func printEpochs(w io.Writer, all *wire.Epochs) {
	cli.WriteHeader(w, len(all.Epochs), "settled epochs",
		"EPOCH\tTIME\tHOLDERS\tDECLARED\tGINI\tEXPIRED\tREVOKED\tPAID TO EACH\tENTRY")
	for _, e := range all.Epochs {
		fmt.Fprintf(w, "%d\t%s\t%d\t%s\t%s\t%d\t%d\t%s\t%d\n",
			e.Number, describe.LogTime(e.Time.String()), e.Holders, credits(e.Declared), formatGini(e.Gini),
			e.Lapsed, e.Revoked, market.FormatRounded(e.Each), e.Index)
	}
}
