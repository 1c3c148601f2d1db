package nodecmd

import (
	"errors"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/node/setup/kube"
	"github.com/bizra/bizra/sdk/go/connect"
)

// NewCmdKubernetes returns `bizra kubernetes`.
func NewCmdKubernetes() *cobra.Command {
	cmd := cli.Group("kubernetes", "Run tasks for the Helm chart",
		"These commands are used internally by the Helm chart. See docs/cluster/kubernetes.md.",
		"  bizra kubernetes setup acme",
		newCmdKubernetesPrepare(), newCmdKubernetesSetup(), newCmdKubernetesTest(), newCmdKubernetesPause())
	cmd.Hidden = true
	return cmd
}

func newCmdKubernetesPrepare() *cobra.Command {
	pod := &kube.Pod{Dir: datadir.PackagedDir}
	cmd := &cobra.Command{
		Use:     "prepare RELEASE POD FEDERATION/REGION",
		Short:   "Create a voter pod's data directory if needed",
		Args:    cli.ExactArgs("a release", "a pod", "a region"),
		Example: "  bizra kubernetes prepare acme acme-0 acme/eu",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if pod.Secrets, err = kube.InCluster(args[0]); err != nil {
				return err
			}
			if pod.Region, err = setup.ParseName(args[2]); err != nil {
				return err
			}
			if pod.Joins, err = connect.ReadInvitation(""); err != nil && !errors.Is(err, connect.ErrNoInvitation) {
				return err
			}

			pod.Name = args[1]
			pod.Host.Listen = daemon.ListenDefault(daemon.PortDefault)
			pod.Host.Version = cli.Version(cmd)
			pod.Log = cli.NewLogger(cmd, slog.LevelInfo)
			return pod.Prepare(cmd.Context())
		},
	}

	cmd.Flags().StringArrayVar(&pod.Host.Announce, "announce", nil, "multiaddr of the pod; can be repeated")
	return cmd
}

func newCmdKubernetesSetup() *cobra.Command {
	setup := &kube.Setup{Dir: datadir.PackagedDir}
	cmd := &cobra.Command{
		Use:     "setup RELEASE",
		Short:   "Bootstrap the region for a Helm release",
		Args:    cli.ExactArgs("a release"),
		Example: "  bizra kubernetes setup acme --voters 3",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if setup.Secrets, err = kube.InCluster(args[0]); err != nil {
				return err
			}

			setup.Release = args[0]
			setup.Version = cli.Version(cmd)
			setup.Log = cli.NewLogger(cmd, slog.LevelInfo)
			return setup.Run(cmd.Context())
		},
	}

	cmd.Flags().IntVar(&setup.Voters, "voters", 3, "number of voter pods")
	return cmd
}

func newCmdKubernetesTest() *cobra.Command {
	opts := &target.Options{}
	cmd := &cobra.Command{
		Use:     "test",
		Short:   "Submit proofs as the agent in $BIZRA_TEST_AGENT",
		Args:    cli.ExactArgs(),
		Example: "  bizra kubernetes test --node https://acme:8420",
		RunE: func(cmd *cobra.Command, _ []string) error {
			// Nobody repeats a failed test, so it must outlast an election.
			region, err := opts.Dial(cmd, target.SubmitRetriesMax)
			if err != nil {
				return err
			}

			session, err := kube.Prove(cmd.Context(), region, os.Getenv("BIZRA_TEST_AGENT"))
			if err != nil {
				return err
			}
			return cli.Showf(cmd, map[string]string{"session": session}, "accepted the proofs for session %s\n",
				session)
		},
	}

	opts.AddNodeFlag(cmd)
	return cmd
}

func newCmdKubernetesPause() *cobra.Command {
	return &cobra.Command{
		Use:     "pause",
		Short:   "Keep a pod running without a node",
		Args:    cli.ExactArgs(),
		Example: "  bizra kubernetes pause",
		RunE: func(cmd *cobra.Command, _ []string) error {
			<-cmd.Context().Done()
			return nil
		},
	}
}
