package main

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/pool"
	"github.com/bizra/bizra/service/userdir"
)

type modelsShareOptions struct {
	listen    []string
	announce  []string
	maxTokens int
	maxTime   time.Duration
}

func newModelsShareCommand() *cobra.Command {
	opts := &modelsShareOptions{}
	cmd := &cobra.Command{
		Use:   "share MODEL --listen MULTIADDR",
		Short: "Offer a model to the agents of your region",
		Args:  takes("a model"),
		Long: `share serves one of your models to registered agents whose owner has a license for inference, and signs
a receipt for each answer. It runs until you stop it. Others must be able to reach its address, because there is no
relay. docs/guides/pool.md is the guide.`,
		Example: "  bizra models share smol --listen /ip4/0.0.0.0/tcp/4430",
		RunE:    opts.run,
	}

	cmd.Flags().StringArrayVar(&opts.listen, "listen", nil,
		"`multiaddr` to listen on, such as /ip4/0.0.0.0/tcp/4430; may be repeated")
	cmd.Flags().StringArrayVar(&opts.announce, "announce", nil,
		"`multiaddr` at which others reach this machine, if it is behind NAT; may be repeated")
	cmd.Flags().IntVar(&opts.maxTokens, "max-tokens", 1024, "most tokens of one answer")
	cmd.Flags().DurationVar(&opts.maxTime, "max-time", 5*time.Minute, "longest time for one answer")
	checkFirst(cmd, func() error {
		if len(opts.listen) == 0 {
			return usagef("--listen is missing: name an address that others can reach, such as /ip4/0.0.0.0/tcp/4430")
		}
		if limit := opts.maxTime; opts.maxTokens < 1 || limit <= 0 || limit > pool.TimeMax {
			return usagef("--max-tokens must be at least 1, and --max-time above 0 and at most %v", pool.TimeMax)
		}
		return nil
	})

	return cmd
}

func (opts *modelsShareOptions) run(cmd *cobra.Command, args []string) error {
	gov, err := userdir.OpenGovernor()
	if err != nil {
		return err
	}

	region := gov.Connect(client.Config{RetriesMax: 3, UserAgent: userAgent()})
	if _, err := region.Market(cmd.Context()); err != nil {
		return ifNotFound(err,
			"your region has no market, so nobody can get a license: join one that has, "+
				"or ask its operator for `bizra federation propose --market-supply`")
	}

	offer, err := pool.NewOffer(cmd.Context(), backendsOf(gov), args[0])
	if err != nil {
		return err
	}

	offer.TokensMax = int64(opts.maxTokens)
	offer.Timeout = opts.maxTime
	key, err := pool.OpenKey(userdir.Dir(gov.Dir).Path(pool.FileKey))
	if err != nil {
		return err
	}

	p, err := pool.Share(pool.Config{
		Offer:  offer,
		Region: region,
		Log:    slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)),
		Host: p2p.Config{
			Key:      key,
			Listen:   opts.listen,
			Announce: opts.announce,
			Version:  programVersion(),
		},
	})
	if err != nil {
		return err
	}

	printOffer(cmd.OutOrStdout(), gov.Config.Name, offer, p.Addresses())
	<-cmd.Context().Done()
	return p.Close()
}

// printOffer prints a valid models.yaml.
func printOffer(w io.Writer, name string, o *pool.Offer, addresses []string) {
	fmt.Fprintln(w, "# Others add this to their models.yaml, and run `bizra hook sign`.")
	if !o.Auditable() {
		fmt.Fprintln(w, "# The receipts allow no audit: that needs llama.cpp, and the digest of the weights.")
	}
	fmt.Fprintf(w, "backends:\n  %s:\n    tier: pool\n    peer: %s\n", name, addresses[0])
	for _, other := range addresses[1:] {
		fmt.Fprintf(w, "    # or: %s\n", other)
	}
	fmt.Fprintf(w, "    models:\n      %q: {input: 0, output: 0, max_output: %d, weights: %q}\n",
		o.Model, o.TokensMax, o.Weights)
}
