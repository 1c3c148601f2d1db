package connect

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

const dialTimeout = 10 * time.Second

// Dial returns a client for the nodes at the given multiaddrs, for callers without a [Profile]. It trusts these nodes
// whether or not they are voters. It overrides cfg.URLs and cfg.HTTPClient, and fails if no node responds or the node
// rejects the key. It retries for ten seconds only if a node closes the connection, as a crowded one does. Connections
// stay open for the life of the process.
func Dial(
	ctx context.Context, key *pci.PrivateKey, version string, multiaddrs []string, cfg client.Config,
) (_ *client.Client, err error) {
	nodes, err := p2p.ParseAddresses("", multiaddrs)
	if err != nil {
		return nil, usage.Mark(err)
	}

	h, closeHost, err := Options{Version: version}.openHost(key)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = closeHost() // the first error says more
		}
	}()

	cfg.HTTPClient = &http.Client{Transport: p2p.NewHTTPTransport(h)}
	cfg.URLs = nil
	var peers []string
	for _, to := range nodes {
		peers = append(peers, "peer "+to.ID.String())
		h.Peerstore().AddAddrs(to.ID, to.Addrs, peerstore.PermanentAddrTTL)
		cfg.URLs = append(cfg.URLs, "http://"+to.ID.String())
	}
	cfg.Name = strings.Join(peers, ", ")

	first, err := retryWhileCrowded(ctx, patience{total: dialTimeout}, func(ctx context.Context) (int, error) {
		return findRespondingNode(ctx, h, nodes, cfg)
	})
	switch {
	case first < 0:
		return nil, fmt.Errorf("no node is responding at %s: check that a node with this peer ID is running there (%w)",
			strings.Join(multiaddrs, ", "), err)
	case errors.Is(err, p2p.ErrCallRefused):
		return nil, fmt.Errorf("the node does not accept this key over libp2p: "+
			"run `bizra login`, or pass a registered agent's key with --key (%w)", err)
	case err != nil:
		return nil, err
	}

	cfg.URLs = slices.Concat(cfg.URLs[first:], cfg.URLs[:first])
	return client.New(cfg)
}

// findRespondingNode returns the index of the first node that accepts a connection, or -1. One request without retries
// then shows whether that node accepts the host's key. cfg has a URL for each node.
func findRespondingNode(
	ctx context.Context, h host.Host, nodes []peer.AddrInfo, cfg client.Config,
) (index int, err error) {
	index = slices.IndexFunc(nodes, func(to peer.AddrInfo) bool {
		ctx, cancel := context.WithTimeout(network.WithForceDirectDial(ctx, "no backoff"), dialTimeout)
		defer cancel()
		err = h.Connect(ctx, to)
		return err == nil
	})
	if index < 0 {
		return index, err
	}

	cfg.URLs = cfg.URLs[index : index+1]
	cfg.RetriesMax = -1
	probe, err := client.New(cfg)
	if err != nil {
		return index, err
	}

	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	_, err = probe.Status(ctx)
	return index, err
}

// FindSocket returns the URL of the first Unix socket whose server is running and accepts the current user, or "" if
// there is none. It dials each socket, because a crash can leave a stale one behind.
func FindSocket(sockets ...string) string {
	for _, path := range sockets {
		conn, err := netutil.WithSocketPath(path, func(short string) (net.Conn, error) {
			return net.DialTimeout("unix", short, dialTimeout)
		})
		if err == nil {
			_ = conn.Close() // nothing was sent
			return "unix://" + path
		}
	}
	return ""
}
