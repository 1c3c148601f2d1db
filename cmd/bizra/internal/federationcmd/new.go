package federationcmd

import (
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

type federationNewOptions struct {
	bootstrapOptions
	marketOptions

	regions          []string
	constitution     string
	openRegistration bool
	name             string
}

func newCmdNew() *cobra.Command {
	opts := &federationNewOptions{}
	cmd := &cobra.Command{
		Use:    "new --name NAME --regions A,B,… --out DIR",
		Hidden: true, // people use `bizra node --init`, which creates no key for another machine
		Short:  "Create a federation: its document, its keys, and a home for each node",
		Args:   cli.ExactArgs(),
		Long: `new writes to a new folder:

  federation.json        the federation document, which is public
  REGION-N/              the home of each voter: move it to the machine that runs the voter
  operators/REGION.key   each region's operator key: keep it offline
  recovery/REGION.key    replaces lost or stolen operator keys: keep it in another place`,
		Example: `  bizra federation new --name demo --regions eu --voters 3 --out demo
  bizra federation new --name agents --regions eu,us,ap,af --voters 3 --out agents \
      --address eu-1=/dns4/eu1.example.org/tcp/4420 --address eu-2=/dns4/eu2.example.org/tcp/4420
  bizra federation new --name demo --regions eu --operators 3 --operators-needed 2 --out demo`,
		RunE: opts.run,
	}

	option.AddRequired(cmd, &opts.name, "name", "name of the federation: a-z, 0-9, '.' and '-'", "name the federation")
	cmd.Flags().StringSliceVar(&opts.regions, "regions", nil, "names of the regions")
	opts.addBootstrapFlags(cmd)
	cmd.Flags().StringVar(&opts.constitution, "constitution", "",
		"`file` of the constitution in YAML; without it the default one")
	cmd.Flags().BoolVar(&opts.openRegistration, "open-registration", false,
		"register unknown agents with their first accepted proof, whatever the constitution says; "+
			"only for demonstrations")
	opts.addMarketFlags(cmd)
	return cmd
}

// bootstrapOptions describe new regions.
type bootstrapOptions struct {
	operators       int
	operatorsNeeded int
	address         []string
	out             string
	voters          int
}

// addBootstrapFlags adds the flags of a command that creates regions.
func (opts *bootstrapOptions) addBootstrapFlags(cmd *cobra.Command) {
	option.AddVoters(cmd, &opts.voters, "voters of each region: 1, 3 or 5")
	cmd.Flags().IntVar(&opts.operators, "operators", 1, "number of operators of each region; each gets a key")
	cmd.Flags().IntVar(&opts.operatorsNeeded, "operators-needed", 1,
		"how many operators of a region must sign a change of its document or voters")
	option.AddRequired(cmd, &opts.out, "out", "folder to create; it must be empty or missing",
		"name the folder to create")
	cmd.Flags().StringArrayVar(&opts.address, "address", nil,
		"NODE=MULTIADDR without /p2p, where a voter can be reached; may be repeated")
}

// shape reads the flags of [bootstrapOptions.addBootstrapFlags].
func (opts *bootstrapOptions) shape() (setup.Topology, error) {
	shape := setup.Topology{
		Voters:          opts.voters,
		Operators:       opts.operators,
		OperatorsNeeded: opts.operatorsNeeded,
		Recovery:        true,
	}

	canSign := 1 <= shape.OperatorsNeeded && shape.OperatorsNeeded <= shape.Operators
	if !canSign || shape.Operators > federation.OperatorsMax {
		return shape, usage.Errorf(
			"--operators %d --operators-needed %d: a region has 1 to %d operators, and cannot need more than it has",
			shape.Operators, shape.OperatorsNeeded, federation.OperatorsMax)
	}

	addresses, err := parseVoterAddresses(opts.address)
	shape.Addresses = addresses
	return shape, err
}

// parseVoterAddresses returns the values of --address NODE=MULTIADDR, by the name of the node.
func parseVoterAddresses(given []string) (map[string][]string, error) {
	addresses := map[string][]string{}
	for _, text := range given {
		voter, address, ok := strings.Cut(text, "=")
		if !ok {
			return nil, usage.Errorf("--address %q: it must be NODE=MULTIADDR, such as eu-1=/ip4/192.0.2.1/tcp/4420",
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

func (opts *federationNewOptions) run(cmd *cobra.Command, _ []string) error {
	fed, err := opts.plan(cmd)
	if err != nil {
		return err
	}
	if err := fed.Write(opts.out); err != nil {
		return err
	}

	summary := trust.Summarize(fed.Document, filepath.Join(opts.out, datadir.FileDocument))
	if summary.FaultsTolerated == 0 && summary.Regions > 1 {
		cli.Note(cmd, "warning: with %d regions, a certificate needs all of them. With 4, one may be down.",
			summary.Regions)
	}

	var homes []string
	for _, name := range fed.Nodes() {
		homes = append(homes, filepath.Join(opts.out, name))
	}

	keys := map[string]string{}
	for file, key := range fed.Keys {
		keys[filepath.Join(opts.out, file)] = federation.Key(key.Public()).String()
	}

	result := struct {
		trust.Summary
		Homes []string          `json:"homes"`
		Keys  map[string]string `json:"keys"` // public keys of the operators' and recovery keys, by file
	}{summary, homes, keys}

	return cli.Show(cmd, result, func(w io.Writer) {
		summary.WriteText(w)
		fmt.Fprintf(w,
			"homes        %s\n\nKeep %s offline, and %s apart from it: "+
				"a recovery key replaces lost or stolen operator keys. Their public keys are:\n",
			strings.Join(homes, " "), filepath.Join(opts.out, setup.DirOperators),
			filepath.Join(opts.out, setup.DirRecovery))
		for _, file := range slices.Sorted(maps.Keys(keys)) {
			fmt.Fprintf(w, "  %s\t%s\n", file, keys[file])
		}
		fmt.Fprintln(w)
		writeStart(w, fed, homes)
	})
}

// writeStart prints how to start the nodes.
func writeStart(w io.Writer, fed *setup.Federation, homes []string) {
	join := ""
	hasAddress := func(r federation.Region) bool {
		return slices.ContainsFunc(r.Voters, func(v federation.Voter) bool { return len(v.Addresses) > 0 })
	}
	if len(homes) > 1 && !slices.ContainsFunc(fed.Document.Regions, hasAddress) {
		join = fmt.Sprintf(" --join /ip4/ADDRESS/tcp/4420/p2p/%s",
			p2p.PeerID(fed.Document.Regions[0].Voters[0].NodeKey))
	}

	fmt.Fprintf(w, "Start a node:  bizra node --data-dir %s%s\n", format.Shell(homes[0]), join)
	if join != "" {
		fmt.Fprintf(w,
			"and the others with their own homes and the same --join. ADDRESS is the IP address of %s's machine.\n",
			fed.Nodes()[0])
	}
	if len(homes) > 1 {
		fmt.Fprintln(w, "A region begins once all of its voters have started.")
	}
}

// plan creates the document and the keys, and checks them before anything is written.
func (opts *federationNewOptions) plan(cmd *cobra.Command) (*setup.Federation, error) {
	if len(opts.regions) == 0 {
		return nil, usage.Errorf("--regions is missing: name at least one region, such as --regions eu")
	}
	if len(opts.regions) > federation.RegionsMax {
		return nil, usage.Errorf("--regions names %d regions: at most %d", len(opts.regions), federation.RegionsMax)
	}

	slices.Sort(opts.regions)
	for i := 1; i < len(opts.regions); i++ {
		if opts.regions[i] == opts.regions[i-1] {
			return nil, usage.Errorf("--regions names %s twice: name each once", opts.regions[i])
		}
	}

	chosen, err := rulefile.ReadReplacement(cmd, opts.constitution, rulefile.DefaultConstitution())
	if err != nil {
		return nil, err
	}

	chosen.Limits.OpenRegistration = chosen.Limits.OpenRegistration || opts.openRegistration
	change, err := opts.marketChange()
	if err != nil {
		return nil, err
	}

	shape, err := opts.shape()
	if err != nil {
		return nil, err
	}

	shape.Market = change.Apply(nil)
	return setup.NewFederation(opts.name, chosen, shape, opts.regions...)
}
