// Package newfederation writes a whole federation into a directory, for tests, benchmarks and the demo:
//
//	federation.json        the federation document
//	REGION-N/              each voter's data directory
//	operators/REGION.key   each region's operator key
//	recovery/REGION.key    each region's recovery key
//
// Users run `bizra node --init` instead, which creates no key for another machine.
package newfederation

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/node/setup"
)

// plan is what the flags describe.
type plan struct {
	name, regions, out string
	constitution       string // file
	openRegistration   bool
	shape              setup.Topology
}

// Run writes the federation that command-line flags describe.
func Run(args ...string) error {
	var planned plan
	if err := planned.flags().Parse(args); err != nil {
		return err
	}

	law, err := planned.readConstitution()
	if err != nil {
		return err
	}
	law.Limits.OpenRegistration = law.Limits.OpenRegistration || planned.openRegistration

	regions := slices.Sorted(strings.SplitSeq(planned.regions, ","))
	federation, err := setup.NewFederation(planned.name, law, planned.shape, regions...)
	if err != nil {
		return err
	}
	return federation.Write(planned.out)
}

func (p *plan) flags() *flag.FlagSet {
	p.shape = setup.Topology{Recovery: true, Addresses: map[string][]string{}}

	flags := flag.NewFlagSet("newfederation", flag.ContinueOnError)
	flags.StringVar(&p.name, "name", "", "federation name")
	flags.StringVar(&p.regions, "region-names", "", "region names, separated by commas")
	flags.StringVar(&p.out, "out", "", "output `directory`; must be empty or not exist")
	flags.StringVar(&p.constitution, "constitution", "", "YAML `file` (default: the built-in constitution)")
	flags.BoolVar(&p.openRegistration, "open-registration", false, "register unknown agents on their first proof")
	flags.IntVar(&p.shape.Voters, "voters", 3, "voters per region")
	flags.IntVar(&p.shape.Operators, "operators", 1, "operator keys per region")
	flags.IntVar(&p.shape.OperatorsNeeded, "operators-needed", 1, "operator signatures that a change requires")
	flags.Func("address", "a voter's address, as `NODE=MULTIADDR`", p.addAddress)
	flags.Func("market-supply", "`credits` in each region's market", p.setSupply)
	flags.Func("market-resource", "a resource of each market, as `NAME=UNITS@CREDITS`", p.addResource)
	return flags
}

func (p *plan) addAddress(text string) error {
	voter, address, _ := strings.Cut(text, "=")
	p.shape.Addresses[voter] = append(p.shape.Addresses[voter], address)
	return nil
}

func (p *plan) setSupply(text string) error {
	supply, err := market.ParseCredits(text)
	p.shape.Market = (&setup.MarketChange{Supply: &supply}).Apply(p.shape.Market)
	return err
}

func (p *plan) addResource(text string) error {
	name, offer, _ := strings.Cut(text, "=")
	resource, known := market.ParseResource(name)
	if !known {
		return fmt.Errorf("unknown resource %q", name)
	}

	unitsText, priceText, _ := strings.Cut(offer, "@")
	units, unitsErr := strconv.ParseInt(unitsText, 10, 64)
	price, priceErr := market.ParseCredits(priceText)
	change := setup.MarketChange{Offers: []setup.Offer{{Resource: resource, Units: units, Price: price}}}
	p.shape.Market = change.Apply(p.shape.Market)
	return errors.Join(unitsErr, priceErr)
}

func (p *plan) readConstitution() (*constitution.Constitution, error) {
	if p.constitution == "" {
		return constitution.Default()
	}

	text, err := os.ReadFile(p.constitution)
	if err != nil {
		return nil, err
	}
	return constitution.Parse(text)
}
