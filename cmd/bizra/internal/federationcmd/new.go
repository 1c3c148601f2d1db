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
		Use:    "new --name NAME --region-names A,B,… --out DIR",
		Hidden: true, // people use `bizra node --init`, which creates no key for another machine
		Short:  "Generate a federation's document, keys and data directories",
		Args:   cli.ExactArgs(),
		Long: `Generate a federation in a new directory:

  federation.json        the federation document (public)
  REGION-N/              each voter's data directory; move it to the voter's machine
  operators/REGION.key   each region's operator key; keep it offline
  recovery/REGION.key    each region's recovery key, which can replace operator keys; store it separately`,
		Example: `  bizra federation new --name demo --region-names eu --voters 3 --out demo
  bizra federation new --name agents --region-names eu,us,ap,af --voters 3 --out agents \
      --address eu-1=/dns4/eu1.example.org/tcp/4420 --address eu-2=/dns4/eu2.example.org/tcp/4420
  bizra federation new --name demo --region-names eu --operators 3 --operators-needed 2 --out demo`,
		RunE: opts.run,
	}

	option.AddRequired(cmd, &opts.name, "name", "federation name (a-z, 0-9, '.' and '-')", "specify a federation name")
	cmd.Flags().StringSliceVar(&opts.regions, "region-names", nil, "region names")
	opts.addBootstrapFlags(cmd)
	cmd.Flags().StringVar(&opts.constitution, "constitution", "",
		"YAML constitution `file` (default: the built-in constitution)")
	cmd.Flags().BoolVar(&opts.openRegistration, "open-registration", false,
		"register unknown agents on their first accepted proof, overriding the constitution; for demos only")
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
	option.AddVoters(cmd, &opts.voters, "number of voters per region: 1, 3 or 5")
	cmd.Flags().IntVar(&opts.operators, "operators", 1, "number of operator keys to generate per region")
	cmd.Flags().IntVar(&opts.operatorsNeeded, "operators-needed", 1,
		"number of operator signatures required to change the federation document or voters")
	option.AddRequired(cmd, &opts.out, "out", "output directory; must be empty or not exist",
		"specify the output directory")
	cmd.Flags().StringArrayVar(&opts.address, "address", nil,
		"voter address as NODE=MULTIADDR, without /p2p; can be repeated")
}

// readBootstrapFlags reads the flags of [bootstrapOptions.addBootstrapFlags].
func (opts *bootstrapOptions) readBootstrapFlags() (setup.Topology, error) {
	shape := setup.Topology{
		Voters:          opts.voters,
		Operators:       opts.operators,
		OperatorsNeeded: opts.operatorsNeeded,
		Recovery:        true,
	}

	canSign := 1 <= shape.OperatorsNeeded && shape.OperatorsNeeded <= shape.Operators
	if !canSign || shape.Operators > federation.OperatorsMax {
		return shape, usage.Errorf(
			"--operators %d --operators-needed %d: a region must have 1 to %d operators, "+
				"and cannot require more signatures than it has operators",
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

func (opts *federationNewOptions) run(cmd *cobra.Command, _ []string) error {
	fed, err := opts.planFederation(cmd)
	if err != nil {
		return err
	}
	if err := fed.Write(opts.out); err != nil {
		return err
	}

	summary := trust.Summarize(fed.Document, filepath.Join(opts.out, datadir.FileDocument))
	if summary.FaultsTolerated == 0 && summary.Regions > 1 {
		cli.Note(cmd, "warning: with %d regions, every region must sign each certificate. "+
			"Use 4 to tolerate one failure.",
			summary.Regions)
	}

	var dataDirs []string
	for _, name := range fed.Nodes() {
		dataDirs = append(dataDirs, filepath.Join(opts.out, name))
	}

	keys := map[string]string{}
	for file, key := range fed.Keys {
		keys[filepath.Join(opts.out, file)] = federation.Key(key.Public()).String()
	}

	result := struct {
		trust.Summary
		DataDirs []string          `json:"data_dirs"`
		Keys     map[string]string `json:"keys"` // public keys of the operators' and recovery keys, by file
	}{summary, dataDirs, keys}

	return cli.Show(cmd, result, func(w io.Writer) {
		summary.WriteText(w)
		fmt.Fprintf(w,
			"data dirs    %s\n\nKeep %s offline, and store %s separately: "+
				"a recovery key can replace lost or stolen operator keys. The public keys are:\n",
			strings.Join(dataDirs, " "), filepath.Join(opts.out, setup.DirOperators),
			filepath.Join(opts.out, setup.DirRecovery))
		for _, file := range slices.Sorted(maps.Keys(keys)) {
			fmt.Fprintf(w, "  %s\t%s\n", file, keys[file])
		}
		fmt.Fprintln(w)
		writeStart(w, fed, dataDirs)
	})
}

// writeStart prints how to start the nodes.
func writeStart(w io.Writer, fed *setup.Federation, dataDirs []string) {
	join := ""
	hasAddress := func(r federation.Region) bool {
		return slices.ContainsFunc(r.Voters, func(v federation.Voter) bool { return len(v.Addresses) > 0 })
	}
	if len(dataDirs) > 1 && !slices.ContainsFunc(fed.Document.Regions, hasAddress) {
		join = fmt.Sprintf(" --join /ip4/ADDRESS/tcp/4420/p2p/%s",
			p2p.PeerID(fed.Document.Regions[0].Voters[0].NodeKey))
	}

	fmt.Fprintf(w, "Start a node:  %s\n", format.Command("bizra node --data-dir "+format.Shell(dataDirs[0])+join))
	if join != "" {
		fmt.Fprintf(w,
			"Start the others with their own data directories and the same --join. "+
				"ADDRESS is the IP address of %s's machine.\n",
			fed.Nodes()[0])
	}
	if len(dataDirs) > 1 {
		fmt.Fprintln(w, "A region becomes available once all of its voters have started.")
	}
}

// planFederation creates the document and the keys, and checks them before anything is written.
func (opts *federationNewOptions) planFederation(cmd *cobra.Command) (*setup.Federation, error) {
	if len(opts.regions) == 0 {
		return nil, usage.Errorf("--region-names is required: specify at least one region, such as --region-names eu")
	}
	if len(opts.regions) > federation.RegionsMax {
		return nil, usage.Errorf("--region-names lists %d regions, but the limit is %d",
			len(opts.regions), federation.RegionsMax)
	}

	slices.Sort(opts.regions)
	for i := 1; i < len(opts.regions); i++ {
		if opts.regions[i] == opts.regions[i-1] {
			return nil, usage.Errorf("--region-names lists %s more than once", opts.regions[i])
		}
	}

	chosen, err := rulefile.ReadReplacement(cmd, opts.constitution, rulefile.DefaultConstitution())
	if err != nil {
		return nil, err
	}

	chosen.Limits.OpenRegistration = chosen.Limits.OpenRegistration || opts.openRegistration
	change, err := opts.readMarketFlags()
	if err != nil {
		return nil, err
	}

	shape, err := opts.readBootstrapFlags()
	if err != nil {
		return nil, err
	}

	shape.Market = change.Apply(nil)
	return setup.NewFederation(opts.name, chosen, shape, opts.regions...)
}
