// Package marketcmd implements `bizra market`, which shows the compute market of a region, and trades in it.
package marketcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// NewCmdMarket returns `bizra market`.
func NewCmdMarket() *cobra.Command {
	return cli.Group("market", "Trade licenses in a region's compute market",
		`A license entitles its holder to a number of units of a resource. The holder declares a price, pays 5% of
that price in tax each hour, and must sell to anyone who offers it. Session steps that set data.resource
require a license. Amounts are in credits, such as 2.5. See docs/reference/market.md for the rules.`,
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
		credits(m.Supply), credits(m.Treasury), credits(held), credits(m.Pot))
	fmt.Fprintf(w, "holders\t%d, with a declared value of %s credits\n", m.Holders, credits(m.Declared))
	fmt.Fprintf(w, "Gini\t%s with free units shared (limit %s after each epoch, alert at %s), %s of holdings\n",
		share(m.Gini), share(m.GiniLimit), share(m.GiniAlert), share(m.HoldingsGini))
	fmt.Fprintf(w, "epochs\t%d settled; the next settles on the first proof after %s\n", m.Epoch, m.NextEpoch)
	fmt.Fprintf(w, "as of\t%s\n", describe.LogTime(m.LogTime.String()))
	fmt.Fprintln(w, "\nRESOURCE\tUNITS\tLICENSED\tFREE\tCREDITS PER UNIT\tGINI\tOF HOLDINGS")
	for _, r := range m.Resources {
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%s\t%s\t%s\n",
			r.Resource, r.Capacity, r.Issued, max(0, r.Capacity-r.Issued), credits(r.Price),
			share(r.Gini), share(r.HoldingsGini))
	}
}

func credits(micro int64) string { return market.FormatCredits(micro) }

// share formats millionths as a fraction.
func share(ppm int64) string { return market.FormatCredits(ppm) }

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

	all := &wire.Holders{Holders: []wire.Holder{}}
	err := target.EachPage(opts.limit, opts.after, func(after string, limit int) (string, error) {
		page, err := region.Holders(cmd.Context(), after, limit)
		all.Holders = append(all.Holders, page.Holders...)
		all.Next = page.Next
		return page.Next, err
	})
	return all, err
}

func printHolders(w io.Writer, all *wire.Holders) {
	fmt.Fprintln(w, "OWNER\tCREDITS\tDECLARED\tTAX PAID UNTIL\tLICENSES")
	for _, h := range all.Holders {
		taxed := "-"
		if h.Taxed != 0 {
			taxed = h.Taxed.String()
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n",
			h.Owner, credits(h.Balance), credits(h.Declared), taxed, cmp.Or(numbers(h.Licenses), "-"))
	}
}

func numbers(list []int64) string {
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ", "), "[]")
}

type marketLicensesOptions struct {
	target.Options

	resource string
}

func newCmdLicenses() *cobra.Command {
	opts := &marketLicensesOptions{}
	cmd := opts.AddReadFlags(&cobra.Command{
		Use:     "licenses",
		Short:   "List licenses and their prices",
		Args:    cli.ExactArgs(),
		Long:    "List the licenses available for purchase, lowest unit price first.",
		Example: "  bizra market licenses --resource gpu",
		RunE:    target.ReadAndShow(&opts.Options, opts.read, printLicenses),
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

	all := &wire.Licenses{Licenses: []wire.License{}}
	for from := new(int64); from != nil; {
		page, err := region.Licenses(cmd.Context(), *from, wire.PageItemsMax)
		if err != nil {
			return nil, err
		}
		for _, l := range page.Licenses {
			if opts.resource == "" || l.Resource == opts.resource {
				all.Licenses = append(all.Licenses, l)
			}
		}
		from = page.Next
	}

	unitPrice := func(l wire.License) float64 { return float64(l.Price) / float64(l.Quantity) }
	slices.SortStableFunc(all.Licenses, func(a, b wire.License) int {
		return cmp.Or(strings.Compare(a.Resource, b.Resource), cmp.Compare(unitPrice(a), unitPrice(b)))
	})
	return all, nil
}

func printLicenses(w io.Writer, all *wire.Licenses) {
	fmt.Fprintln(w, "LICENSE\tRESOURCE\tUNITS\tPRICE\tPER UNIT\tOWNER\tLAPSES")
	for _, l := range all.Licenses {
		fmt.Fprintf(w, "%d\t%s\t%d\t%s\t%s\t%s\t%s\n",
			l.Number, l.Resource, l.Quantity, credits(l.Price), credits(l.Price/l.Quantity), l.Owner, l.Lapses)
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
	err := target.EachPage(opts.limit, new(int64), func(from *int64, limit int) (*int64, error) {
		page, err := region.Epochs(cmd.Context(), *from, limit)
		all.Epochs = append(all.Epochs, page.Epochs...)
		all.Next = page.Next
		return page.Next, err
	})
	return all, err
}

func printEpochs(w io.Writer, all *wire.Epochs) {
	fmt.Fprintln(w, "EPOCH\tTIME\tHOLDERS\tDECLARED\tGINI BEFORE\tAFTER\tOF HOLDINGS\t"+
		"UNITS FREED\tLAPSED\tREVOKED\tPAID TO EACH\tENTRY")
	for _, e := range all.Epochs {
		fmt.Fprintf(w, "%d\t%s\t%d\t%s\t%s\t%s\t%s\t%d\t%d\t%d\t%s\t%d\n",
			e.Number, describe.LogTime(e.Time.String()), e.Holders, credits(e.Declared), share(e.GiniBefore),
			share(e.GiniAfter), share(e.HoldingsGini), e.Freed, e.Lapsed, e.Revoked, credits(e.Each), e.Index)
	}
}
