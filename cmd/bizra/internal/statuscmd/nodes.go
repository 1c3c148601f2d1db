package statuscmd

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// NewCmdRegionNodes returns `bizra region nodes`.
func NewCmdRegionNodes() *cobra.Command {
	opts := &target.Options{}
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "List the nodes that a node knows, with their state and score",
		Args:  cli.ExactArgs(),
		Long: `nodes lists the nodes that a node knows, connected or not. STATE comes from heartbeats: alive, suspect,
left or unknown. A SCORE below 0 means that the peer misbehaved. The lines below the table give the reasons.

"bizra node --join" accepts an ADDRESS as it is. Its last part is the peer ID.`,
		Example: "  bizra region nodes\n  bizra region nodes --json",
		RunE:    target.GetAndShow(opts, (*client.Client).Peers, printPeers),
	}

	opts.AddNodeFlag(cmd)
	return cmd
}

func printPeers(w io.Writer, peers *wire.Peers) {
	fmt.Fprintln(w, "NAME\tREGION\tROLE\tSTATE\tCONNECTED\tSCORE\tLATENCY\tVERSION\tADDRESS")
	for i := range peers.Peers {
		p := &peers.Peers[i]
		latency := "-"
		if p.RTTMillis > 0 {
			latency = fmt.Sprintf("%.1f ms", p.RTTMillis)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%v\t%s\t%s\t%s\t%s\n",
			cmp.Or(terminal.Escape(p.Name), "-"), cmp.Or(p.Region, "-"), cmp.Or(p.Role, "-"), cmp.Or(p.State,
				"-"), p.Connected,
			scoreText(p), latency, cmp.Or(terminal.Escape(p.Version), "-"),
			addressOf(p))
	}

	for i := range peers.Peers {
		for _, why := range peers.Peers[i].Why {
			fmt.Fprintf(w, "%s: %s\n",
				cmp.Or(terminal.Escape(peers.Peers[i].Name), peers.Peers[i].PeerID), terminal.Escape(why))
		}
	}

	for _, r := range peers.Regions {
		heard := ""
		if r.Seen != "" {
			heard = ", as of " + r.Seen
		}
		fmt.Fprintf(w, "region %s: %s alive, %d suspect, %d left%s\n",
			r.Region, format.Count(r.Alive, "node", "nodes"), r.Suspect, r.Left, heard)
	}
}

func scoreText(p *wire.Peer) string {
	text := fmt.Sprintf("%.1f", p.Score)
	switch {
	case p.Muted:
		text += " muted"
	case p.Probation:
		text += " probation"
	}
	return text
}

// addressOf returns one address of a peer, if possible one that other machines can use. --json has all of them.
func addressOf(p *wire.Peer) string {
	if len(p.Addresses) == 0 {
		return "unknown; its peer ID is " + p.PeerID
	}

	for _, address := range p.Addresses {
		if !p2p.OnLoopback([]string{address}) {
			return address
		}
	}
	return p.Addresses[0]
}
