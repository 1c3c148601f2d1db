package federationcmd

import (
	"errors"
	"reflect"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// amendOptions are the changes of `bizra federation propose`.
type amendOptions struct {
	marketOptions

	address         []string
	addOperator     []string
	removeOperator  []string
	operatorsNeeded int
	recoveryKey     string
	newKeys         string
	removeRegion    string
	region          string
}

func (opts *amendOptions) addAmendFlags(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&opts.addOperator, "add-operator", nil,
		"public `key` of an operator to add; can be repeated")
	cmd.Flags().StringArrayVar(&opts.removeOperator, "remove-operator", nil,
		"public `key` of an operator to remove, or its ID from \"bizra access list\"; can be repeated")
	cmd.Flags().IntVar(&opts.operatorsNeeded, "operators-needed", 0,
		"number of operator signatures required to change the federation document or voters")
	cmd.Flags().StringVar(&opts.recoveryKey, "recovery-key", "",
		"public recovery `key`, used to replace lost or stolen operator keys; "+
			"changing it requires the old recovery key")
	cmd.Flags().StringVar(&opts.newKeys, "new-keys", "",
		"`directory` for the new region keys (key rotation)")
	cmd.Flags().StringVar(&opts.removeRegion, "remove-region", "", "`name` of a region to remove from the federation")
	cmd.Flags().StringVar(&opts.region, "region", "",
		"region to change (default: the only region)")
	cmd.Flags().StringArrayVar(&opts.address, "address", nil,
		"replace the addresses of a voter listed in the federation document, as `NODE=MULTIADDR`; can be repeated")
	opts.addMarketFlags(cmd)
}

// hasChanges reports whether any flag is set.
func (opts *amendOptions) hasChanges() bool { return !reflect.ValueOf(*opts).IsZero() }

// amend returns the next version of a document, and the files of new keys that it wrote.
func (opts *amendOptions) amend(
	was *federation.Document,
) (next *federation.Document, newKeys []setup.KeyFile, err error) {
	amendment := &setup.Amendment{
		RemoveRegion:    opts.removeRegion,
		Region:          opts.region,
		AddOperators:    opts.addOperator,
		RemoveOperators: opts.removeOperator,
		OperatorsNeeded: opts.operatorsNeeded,
		RecoveryKey:     opts.recoveryKey,
		NewKeys:         opts.newKeys,
	}
	if amendment.Addresses, err = parseVoterAddresses(opts.address); err != nil {
		return nil, nil, err
	}
	if amendment.Market, err = opts.readMarketFlags(); err != nil {
		return nil, nil, err
	}

	next, newKeys, err = setup.Amend(was, amendment)
	if errors.Is(err, setup.ErrNoChange) {
		return nil, nil, usage.Errorf("%w: specify --add-operator, --remove-operator, --address, "+
			"--operators-needed, --recovery-key, --new-keys, --remove-region, --market-supply or --market-resource",
			err)
	}
	return next, newKeys, err
}

// parseVoterAddresses returns the values of --address NODE=MULTIADDR, by the name of the node.
func parseVoterAddresses(given []string) (map[string][]string, error) {
	addresses := map[string][]string{}
	for _, text := range given {
		voter, address, ok := strings.Cut(text, "=")
		if !ok {
			return nil, usage.Errorf("--address %q: must be NODE=MULTIADDR, such as eu-1=/ip4/192.0.2.1/tcp/4420",
				text)
		}

		address = p2p.FromHostPort(address)
		if err := federation.CheckAddresses([]string{address}); err != nil {
			return nil, usage.Errorf("--address %q: %w", text, err)
		}
		addresses[voter] = append(addresses[voter], address)
	}

	return addresses, nil
}

// marketOptions describe a region's market.
type marketOptions struct {
	marketResource []string
	marketSupply   string
}

func (opts *marketOptions) addMarketFlags(cmd *cobra.Command) {
	option.AddCredits(cmd, &opts.marketSupply, "market-supply",
		"total supply of `credits` in the region's market; use with --market-resource to create the market")
	cmd.Flags().StringArrayVar(&opts.marketResource, "market-resource", nil,
		"resource name, capacity and idle unit price as `NAME=UNITS@CREDITS`, such as gpu=64@2.5; can be repeated")
}

// readMarketFlags reads the flags of [marketOptions.addMarketFlags]. It returns nil if there are none.
func (opts *marketOptions) readMarketFlags() (*setup.MarketChange, error) {
	supply, given := option.Credits(opts.marketSupply)
	if !given && len(opts.marketResource) == 0 {
		return nil, nil //nolint:nilnil // nothing changes
	}

	change := &setup.MarketChange{}
	if given {
		change.Supply = &supply
	}

	for _, text := range opts.marketResource {
		name, offer, hasOffer := strings.Cut(text, "=")
		units, price, hasPrice := strings.Cut(offer, "@")
		r, known := market.ParseResource(name)
		if !hasOffer || !hasPrice || !known {
			return nil, usage.Errorf("--market-resource %q: must be NAME=UNITS@CREDITS, such as gpu=64@2.5; NAME: %s",
				text, option.ResourceRule())
		}

		n, err := strconv.ParseInt(units, 10, 64)
		if err != nil || n < 0 {
			return nil, usage.Errorf("--market-resource %q: invalid number of units %q", text, units)
		}

		micro, err := market.ParseCredits(price)
		if err != nil {
			return nil, usage.Errorf("--market-resource %q: %w", text, err)
		}
		change.Offers = append(change.Offers, setup.Offer{Resource: r, Units: n, Price: micro})
	}

	return change, nil
}
