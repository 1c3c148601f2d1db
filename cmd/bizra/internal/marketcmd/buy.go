package marketcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// plansMax limits how often a purchase is planned, if other owners keep changing the market.
const plansMax = 3

type marketBuyOptions struct {
	tradeOptions

	price    string
	maxPrice string
	units    int64
}

func newCmdBuy() *cobra.Command {
	opts := &marketBuyOptions{}
	cmd := &cobra.Command{
		Use:   "buy (RESOURCE UNITS | LICENSE) --price CREDITS",
		Short: "Buy units at the region's price, or a license at its declared price",
		Long: `With a resource, buy units at the region's price. The command takes free units first, then those of
expired or unpaid licenses, and then recalls units from the largest holders, up to your floor. Each source
yields a license. They share --price by their units, with at least one credit each. If too few units are
available, the command buys nothing.

With a license, buy it at the price that its holder has declared. The holder keeps its floor.`,
		Example: "  bizra market buy gpu 4 --price 20 --key builder.key --agent-id builder\n" +
			"  bizra market buy 7 --units 2 --max-price 30 --price 25 --key builder.key --agent-id builder",
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch len(args) {
			case 1:
				return opts.OnNode(opts.buyLicense)(cmd, args)
			case 2:
				return opts.OnNode(opts.buyUnits)(cmd, args)
			default:
				return usage.Errorf("specify a resource and a number of units, or a license number")
			}
		},
	}

	opts.addTradeFlags(cmd)
	option.AddCredits(cmd, &opts.price, "price", "your sale price for all the units, in `credits`")
	option.AddCheck(cmd, func() error {
		return option.Require("price", opts.price,
			"declare your sale price for the license in credits; you pay 5% of it in tax each hour")
	})
	option.AddCredits(cmd, &opts.maxPrice, "max-price",
		"maximum `credits` to pay for the license (default: its current price)")
	cmd.Flags().Int64Var(&opts.units, "units", 0, "`number` of the license's units to buy (default: all)")
	return cmd
}

func (opts *marketBuyOptions) buyLicense(cmd *cobra.Command, region *client.Client, args []string) error {
	number, err := parseLicense(args[0])
	if err != nil {
		return err
	}
	if cmd.Flags().Changed("units") && (opts.units < 1 || opts.units > market.QuantityMax) {
		return usage.Errorf("invalid --units %d: must be between 1 and %d", opts.units, market.QuantityMax)
	}

	license, err := readLicense(cmd, region, number)
	if err != nil {
		return err
	}

	// The proof always names the units, so that it fails if the license shrinks in the meantime.
	units := cmp.Or(opts.units, license.Quantity)
	limit, given := option.Credits(opts.maxPrice)
	if !given {
		limit = (license.Price*units + license.Quantity - 1) / max(license.Quantity, 1)
	}

	price, _ := option.Credits(opts.price)
	return opts.submitTrade(cmd, region, operate.Buy(number, units, limit, price), func(t *outcome.Trade) string {
		return describePurchase(t, license.Resource, units, price)
	})
}

func describePurchase(t *outcome.Trade, resource string, units, price int64) string {
	return fmt.Sprintf("license %d for %s of %s: paid %s and declared a price of %s",
		cli.OrZero(t.License), format.Count(units, "unit", "units"), resource, countCredits(t.Paid), credits(price))
}

// buyUnits gets units of a resource at the region's price.
func (opts *marketBuyOptions) buyUnits(cmd *cobra.Command, region *client.Client, args []string) error {
	wanted, err := opts.parseWanted(args)
	if err != nil {
		return err
	}
	signer, err := opts.loadSigner(cmd, region)
	if err != nil {
		return err
	}

	p := &purchase{cmd: cmd, region: region, signer: signer, missing: wanted}
	for plans := 1; ; plans++ {
		isStale, err := p.planAndSubmit()
		if isStale && plans < plansMax {
			continue
		}

		bought := wanted.Quantity - p.missing.Quantity
		switch {
		case err == nil:
			return nil
		case p.undecided > 0:
			return fmt.Errorf("bought %d of %s, and may have bought %d more: run `bizra market holders` "+
				"before you try again: %w", bought, format.Count(wanted.Quantity, "unit", "units"), p.undecided, err)
		case bought > 0 && bought < wanted.Quantity:
			return fmt.Errorf("bought only %d of the %d units: %w", bought, wanted.Quantity, err)
		default:
			return err
		}
	}
}

func (opts *marketBuyOptions) parseWanted(args []string) (market.Issue, error) {
	if opts.maxPrice != "" {
		return market.Issue{}, usage.Errorf("--max-price applies only to a license: " +
			"units of a resource cost the price shown by `bizra market show`")
	}
	if opts.units != 0 {
		return market.Issue{}, usage.Errorf("--units applies only to a license: " +
			"specify the number of units after the resource")
	}

	resource, ok := market.ParseResource(args[0])
	if !ok {
		return market.Issue{}, usage.Errorf("invalid resource %q: %s", args[0], option.ResourceRule())
	}

	units, err := strconv.ParseInt(args[1], 10, 64)
	if err != nil || units < 1 || units > market.QuantityMax {
		return market.Issue{}, usage.Errorf("invalid number of units %q: must be between 1 and %d",
			args[1], market.QuantityMax)
	}

	price, _ := option.Credits(opts.price)
	if price < market.Credit || price > market.ValueMax {
		return market.Issue{}, usage.Errorf("invalid --price %s: must be between 1 and %d credits",
			opts.price, market.ValueMax/market.Credit)
	}
	return market.Issue{Resource: resource, Quantity: units, Price: price}, nil
}

// purchase is a purchase of units, which may take several proofs.
type purchase struct {
	cmd     *cobra.Command
	region  *client.Client
	signer  client.Sender
	missing market.Issue // the units that are still to be bought, and their part of the declared price

	undecided int64 // units of a proof that the region may have accepted, although no receipt came
}

// planAndSubmit buys the missing units. isStale reports that the market has changed since it was read.
func (p *purchase) planAndSubmit() (isStale bool, err error) {
	steps, err := p.plan(p.cmd.Context())
	if err != nil {
		return false, err
	}

	resource := p.missing.Resource.String()
	for _, step := range steps {
		action := operate.Issue(resource, step.Quantity, step.Price)
		if step.From != nil {
			action = operate.Buy(step.From.Number, step.Quantity, step.Limit, step.Price)
		}

		receipt, err := action.Submit(p.cmd.Context(), p.region, p.signer)
		if errors.Is(err, operate.ErrDenied) {
			return receipt != nil && market.Reason(receipt.Reason).IsStale(), err
		}
		if err != nil {
			p.undecided = step.Quantity
			return false, err
		}

		p.missing.Quantity -= step.Quantity
		p.missing.Price = max(market.Credit, p.missing.Price-step.Price)

		text := describePurchase(cmp.Or(receipt.Market, &outcome.Trade{}), resource, step.Quantity, step.Price)
		if step.From != nil {
			text += "; previously held by " + terminal.Escape(step.From.Owner)
		}
		if err := signing.ShowReceipt(p.cmd, receipt, "%s", text); err != nil {
			return false, err
		}
	}
	return false, nil
}

// plan returns the steps that get all the missing units, or a denial that says how many are available.
func (p *purchase) plan(ctx context.Context) ([]market.Purchase, error) {
	// A request for free units needs no plan. If it fails, as it does without a market or a registered agent, the
	// region explains why.
	freeUnits := []market.Purchase{{Quantity: p.missing.Quantity, Price: p.missing.Price}}
	status, err := p.region.Market(ctx)
	switch {
	case errors.Is(err, wire.ErrNotFound):
		return freeUnits, nil
	case err != nil:
		return nil, err
	}

	at := slices.IndexFunc(status.Resources, func(r wire.MarketResource) bool {
		return r.Resource == p.missing.Resource.String()
	})
	if at < 0 {
		return nil, fmt.Errorf("the purchase was %w: the region offers no %v. Run `bizra market show` to list its "+
			"resources", cli.ErrDenied, p.missing.Resource)
	}
	if free := status.Resources[at].Capacity - status.Resources[at].Issued; free >= p.missing.Quantity {
		return freeUnits, nil
	}

	agent, err := p.region.Agent(ctx, p.signer.ID())
	switch {
	case errors.Is(err, wire.ErrNotFound):
		return freeUnits, nil
	case err != nil:
		return nil, err
	case agent.Inactive || agent.SelfRegistered:
		return freeUnits, nil
	}

	listing, err := readListing(ctx, p.region, status)
	if err != nil {
		return nil, err
	}

	// In an idle region, log time is that of the last proof.
	now := max(int64(status.LogTime), time.Now().UnixMilli())
	plan, err := listing.PlanPurchase(now, agent.Owner, p.missing)
	if err != nil {
		return nil, fmt.Errorf("plan the purchase: %w", err)
	}
	if plan.Units < p.missing.Quantity {
		return nil, explainShortfall(plan, p.missing)
	}
	return plan.Steps, nil
}

// explainShortfall returns the denial of a purchase whose plan gets too few units.
func explainShortfall(plan *market.Plan, wanted market.Issue) error {
	reason := fmt.Sprintf("No more are free, and a recall gets you only up to your floor. To pay a holder's declared "+
		"price for more, choose a license from `bizra market licenses --resource %v`, and run "+
		"`bizra market buy LICENSE --units UNITS --price CREDITS`.", wanted.Resource)
	reason = cmp.Or(plan.Obstacle.Explain(), reason)

	return fmt.Errorf("the purchase of %s of %v was %w: you can get %d at the region's price. %s",
		format.Count(wanted.Quantity, "unit", "units"), wanted.Resource, cli.ErrDenied, plan.Units, reason)
}

// readListing reads all owners and licenses of a market.
func readListing(ctx context.Context, region *client.Client, status *wire.Market) (*market.Listing, error) {
	licenses, err := operate.ReadLicenses(ctx, region)
	if err != nil {
		return nil, err
	}
	holders, err := readHolders(ctx, region, "", 0)
	if err != nil {
		return nil, err
	}

	listing := operate.ToListing(holders, licenses)
	listing.Pot = status.Pot
	listing.NextEpochMillis = int64(status.NextEpoch)
	for _, r := range status.Resources {
		resource, _ := market.ParseResource(r.Resource)
		listing.Rules.Capacity[resource] = r.Capacity
		listing.Rules.UnitPrice[resource] = r.Price
	}
	return listing, nil
}
