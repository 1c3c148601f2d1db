package modelscmd

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/pool"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/client"
)

type modelsShareOptions struct {
	listen    []string
	announce  []string
	maxTokens int
	maxTime   time.Duration
	payTo     string
	prices    []float64
}

func newCmdShare() *cobra.Command {
	opts := &modelsShareOptions{}
	cmd := &cobra.Command{
		Use:   "share MODEL --listen MULTIADDR",
		Short: "Share a model with agents in your region",
		Args:  cli.ExactArgs("a model"),
		Long: `Serve one of your models to registered agents whose owner holds an inference license, and sign a receipt
for each response. The command runs until interrupted. There is no relay, so other machines must be able
to reach the listen address. See docs/agents/pool.md.`,
		Example: "  bizra models share smol --listen /ip4/0.0.0.0/tcp/4430\n" +
			"  bizra models share smol --listen /ip4/0.0.0.0/tcp/4430 --pay-to acme --credits-per-million 20,80",
		RunE: opts.run,
	}

	cmd.Flags().StringArrayVar(&opts.listen, "listen", nil,
		"`multiaddr` to listen on, such as /ip4/0.0.0.0/tcp/4430; can be repeated")
	cmd.Flags().StringArrayVar(&opts.announce, "announce", nil,
		"public `multiaddr` to advertise if this machine is behind NAT; can be repeated")
	cmd.Flags().IntVar(&opts.maxTokens, "max-tokens", 1024, "maximum number of tokens per response")
	cmd.Flags().DurationVar(&opts.maxTime, "max-time", 5*time.Minute, "maximum time per response")
	cmd.Flags().StringVar(&opts.payTo, "pay-to", "", "`owner` that callers pay (default: responses are free)")
	cmd.Flags().Float64SliceVar(&opts.prices, "credits-per-million", nil,
		"`prices` per million input and output tokens, such as 20,80")
	cmd.Flag("credits-per-million").DefValue = ""
	option.AddCheck(cmd, func() error {
		if len(opts.listen) == 0 {
			return usage.Errorf(
				"--listen is required: specify an address that others can reach, such as /ip4/0.0.0.0/tcp/4430")
		}
		if limit := opts.maxTime; opts.maxTokens < 1 || limit <= 0 || limit > pool.TimeMax {
			return usage.Errorf("--max-tokens must be at least 1, and --max-time must be greater than 0 and at most "+
				"%v", pool.TimeMax)
		}
		return opts.checkTariff()
	})

	return cmd
}

func (opts *modelsShareOptions) checkTariff() error {
	if opts.payTo == "" && opts.prices == nil {
		return nil
	}

	if entry.CheckAgentID(opts.payTo) != nil { // owners' names have the form of agent ids
		return usage.Errorf("--pay-to must specify the owner that receives the credits, such as acme")
	}
	if err := models.CheckCredits(opts.prices); err != nil {
		return usage.Errorf("--credits-per-million %w, such as 20,80", err)
	}
	return nil
}

func (opts *modelsShareOptions) run(cmd *cobra.Command, args []string) error {
	home, err := homedir.OpenDefault()
	if err != nil {
		return err
	}

	region := home.Connect(client.Config{RetriesMax: 3, UserAgent: cli.UserAgent(cmd)})
	if _, err := region.Market(cmd.Context()); err != nil {
		return target.IfNotFound(err,
			"your region has no market, so no one can buy a license: join a region that has one, or ask your "+
				"operator to run `bizra federation propose --market-supply 1000000 "+
				"--market-resource inference=16@1`")
	}

	// The market pays any name, so a typing error would send all earnings to nobody.
	if own, err := region.Agent(cmd.Context(), home.Config.Name); err == nil {
		if paysAnother := opts.payTo != "" && opts.payTo != own.Owner; paysAnother {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: callers will pay %q, but this machine's owner is %q. "+
				"Check --pay-to, because payments are final.\n", opts.payTo, own.Owner)
		}
	}

	offer, err := pool.NewOffer(cmd.Context(), backendsOf(home), args[0])
	if err != nil {
		return err
	}

	offer.TokensMax = int64(opts.maxTokens)
	offer.Timeout = opts.maxTime
	key, err := pool.OpenKey(homedir.Dir(home.Dir).Path(pool.FileKey))
	if err != nil {
		return err
	}

	tariff := pool.NewTariff(opts.payTo, opts.prices, offer.TokensMax)
	p, err := pool.Share(pool.Config{
		Tariff: tariff,
		Dir:    home.Dir,
		Offer:  offer,
		Region: region,
		Log:    slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)),
		Host: p2p.Config{
			Key:      key,
			Listen:   opts.listen,
			Announce: opts.announce,
			Version:  cli.Version(cmd),
		},
	})
	if err != nil {
		return err
	}

	printOffer(cmd.OutOrStdout(), home.Config.Name, offer, tariff, p.Addresses())
	<-cmd.Context().Done()
	return p.Close()
}

// printOffer prints a valid models.yaml.
func printOffer(w io.Writer, name string, o *pool.Offer, tariff pool.Tariff, addresses []string) {
	fmt.Fprintln(w, "# To use this model, add the following to models.yaml and run `bizra hook sign`.")
	if !o.IsAuditable() {
		fmt.Fprintln(w, "# These receipts cannot be audited: audits require llama.cpp and the digest of the weights.")
	}
	fmt.Fprintf(w, "backends:\n  %s:\n    tier: pool\n    peer: %s\n", name, addresses[0])
	for _, other := range addresses[1:] {
		fmt.Fprintf(w, "    # or: %s\n", other)
	}
	if tariff.PayTo != "" {
		fmt.Fprintf(w, "    pay_to: %q\n    credits_per_million: %s\n", tariff.PayTo, tariff.Prices())
		fmt.Fprintln(w, "    credits_per_day: 10 # choose your own limit")
	}
	fmt.Fprintf(w, "    models:\n      %q: {input: 0, output: 0, max_output: %d, weights: %q}\n",
		o.Model, o.TokensMax, o.Weights)
}

func newCmdEarnings() *cobra.Command {
	return &cobra.Command{
		Use:   "earnings",
		Short: "Show earnings from your shared models",
		Args:  cli.ExactArgs(),
		Long: `List the credits that each owner has prepaid, and how many have been spent on responses. Free responses
are not counted. See docs/agents/pool.md.`,
		Example: "  bizra models earnings",
		RunE:    runModelsEarnings,
	}
}

func runModelsEarnings(cmd *cobra.Command, _ []string) error {
	home, err := homedir.OpenDefault()
	if err != nil {
		return err
	}

	owners, err := pool.ReadEarnings(home.Dir)
	if err != nil {
		return err
	}

	return cli.Show(cmd, map[string]any{"earnings": owners}, func(w io.Writer) {
		if len(owners) == 0 {
			fmt.Fprintln(w, "No payments yet. Run `bizra models share --help` to learn how to set a price.")
			return
		}

		fmt.Fprintln(w, "OWNER\tRESPONSES\tPAID\tUSED")
		for _, from := range owners {
			fmt.Fprintf(w, "%s\t%d\t%s\t%s\n",
				from.Owner, from.Responses, market.FormatCredits(from.Paid), market.FormatCredits(from.Used))
		}
	})
}
