package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// get requests a JSON document. With [Config.Stale], the node answers from its own state, which may be behind.
func get[T any](ctx context.Context, c *Client, what, path string, query url.Values) (*T, error) {
	if c.cfg.Stale {
		if query == nil {
			query = url.Values{}
		}
		query.Set("consistency", "stale")
	}
	return read[T](ctx, c, what, request{path: path, query: query})
}

// read requests a JSON document. It ignores [Config.Stale], for routes without that choice.
func read[T any](ctx context.Context, c *Client, what string, r request) (*T, error) {
	var document T
	body, err := c.raw(ctx, what, r, wire.MediaJSON)
	if err != nil {
		return &document, err
	}
	if err := json.Unmarshal(body, &document); err != nil {
		return &document, fmt.Errorf("%s: decode the answer: %w", what, err)
	}
	return &document, nil
}

// raw requests a document of a media type, or of any type if media is "". what describes the request in errors.
func (c *Client) raw(ctx context.Context, what string, r request, media string) ([]byte, error) {
	c.seen.name(&r)
	ans, err := c.doIndexed(ctx, r)
	if err == nil {
		c.seen.learn(&r, ans)
		err = ans.expect(media)
	}

	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	return ans.body, nil
}

// query returns query parameters from names and values in turn. It leaves out empty values.
func query(parameters ...string) url.Values {
	q := url.Values{}
	for p := range slices.Chunk(parameters, 2) {
		if p[1] != "" {
			q.Set(p[0], p[1])
		}
	}
	return q
}

// number formats a number as a query parameter. 0 gives "".
func number[T int | int64](n T) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatInt(int64(n), 10)
}

// Receipt returns the receipt of a proof. The id is the digest of the envelope, its envelope_id, or the index of its
// entry. The error matches [wire.ErrNotFound] if the node has no entry for the proof. Only an index finds a pruned
// entry in the node's archive, or else gives [merkle.ErrPruned].
func (c *Client) Receipt(ctx context.Context, id string) (*outcome.Receipt, error) {
	r, err := get[outcome.Receipt](ctx, c, "read the receipt of "+id, "/v1/proofs/"+escape(id), nil)
	if err != nil {
		return r, err
	}
	return r, checkNamed(r, id)
}

// checkNamed returns an error if the receipt has another digest than the requested one.
func checkNamed(r *outcome.Receipt, id string) error {
	if !pci.DecodeHex(make([]byte, 32), strings.ToLower(id)) {
		return nil // an envelope_id is chosen by the sender, and cannot be checked
	}
	if err := checkDigest(r, strings.ToLower(id)); err != nil {
		return fmt.Errorf("receipt of %s: %w", id, err)
	}
	return nil
}

// Inclusion returns the proof that an entry is in the ledger. The id is that of [Client.Receipt].
// The caller must check it with [wire.Inclusion.Verify].
func (c *Client) Inclusion(ctx context.Context, id string) (*wire.Inclusion, error) {
	return get[wire.Inclusion](ctx, c, "read the inclusion proof of "+id, "/v1/proofs/"+escape(id)+"/inclusion", nil)
}

// Session returns the state of a session. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) Session(ctx context.Context, id string) (*wire.Session, error) {
	return get[wire.Session](ctx, c, "read session "+id, "/v1/sessions/"+escape(id), nil)
}

// Sessions returns at most limit sessions, beginning with the first id after the given one. A limit of 0 means the
// node's default.
func (c *Client) Sessions(ctx context.Context, after string, limit int) (*wire.Sessions, error) {
	page := query("after", after, "limit", number(limit))
	return get[wire.Sessions](ctx, c, "list the sessions", "/v1/sessions", page)
}

// History returns at most limit steps of a session, beginning with a number, in the order in which they were made.
func (c *Client) History(ctx context.Context, id string, from int64, limit int) (*wire.History, error) {
	return get[wire.History](ctx, c, "read the history of session "+id, "/v1/sessions/"+escape(id)+"/history",
		query("from", number(from), "limit", number(limit)))
}

// Agents returns at most limit registered agents, beginning with the first id after the given one.
func (c *Client) Agents(ctx context.Context, after string, limit int) (*wire.Agents, error) {
	return get[wire.Agents](ctx, c, "list the agents", "/v1/agents", query("after", after, "limit", number(limit)))
}

// Agent returns the region's record of an agent. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) Agent(ctx context.Context, id string) (*wire.AgentRecord, error) {
	return get[wire.AgentRecord](ctx, c, "read agent "+id, "/v1/agents/"+escape(id), nil)
}

// agentPagesMax limits the search of [Client.AgentOf].
const agentPagesMax = 10

// AgentOf returns the id under which the region has registered a key. It returns "" if the key is unknown, or if its id
// is not the default one and not among the first ten pages of agents.
func (c *Client) AgentOf(ctx context.Context, key pci.Signer) (string, error) {
	public := fmt.Sprintf("%x", key.Public())
	agent, err := c.Agent(ctx, Sender{Key: key}.ID())
	if err == nil && agent.PublicKey == public {
		return agent.AgentID, nil
	}
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return "", err
	}

	after := ""
	for range agentPagesMax {
		page, err := c.Agents(ctx, after, wire.PageItemsMax)
		if err != nil {
			return "", err
		}
		if i := slices.IndexFunc(page.Agents, func(a wire.Agent) bool { return a.PublicKey == public }); i >= 0 {
			return page.Agents[i].AgentID, nil
		}
		if page.Next == "" {
			break
		}
		after = page.Next
	}

	return "", nil
}

// Policy returns the active constitution, and the policy_hash to sign.
func (c *Client) Policy(ctx context.Context) (*Policy, error) {
	return get[Policy](ctx, c, "read the policy", "/v1/policy", nil)
}

// Federation returns the active federation document.
func (c *Client) Federation(ctx context.Context) (*wire.Federation, error) {
	return get[wire.Federation](ctx, c, "read the federation document", "/v1/federation", nil)
}

// FederationStatus returns the proposed federation documents, and how far the regions are in choosing one. It is the
// view of one node.
func (c *Client) FederationStatus(ctx context.Context) (*wire.FederationStatus, error) {
	return read[wire.FederationStatus](ctx, c, "read the proposed federation documents", request{
		path: "/v1/federation/status",
	})
}

// Status returns the status of the responding node.
func (c *Client) Status(ctx context.Context) (*wire.Status, error) {
	return read[wire.Status](ctx, c, "read the status", request{path: "/v1/status"})
}

// Reachability tests the connections between the responding node and the voters of its region, in both directions.
func (c *Client) Reachability(ctx context.Context) (*wire.Reachability, error) {
	return read[wire.Reachability](ctx, c, "try the connections", request{path: "/v1/reachability"})
}

// Peers returns the peers that the responding node knows, and the number of nodes in each region.
func (c *Client) Peers(ctx context.Context) (*wire.Peers, error) {
	return read[wire.Peers](ctx, c, "list the peers", request{path: "/v1/peers"})
}

// Network returns what the responding node knows about the federation, and about the last hour of its region.
func (c *Client) Network(ctx context.Context) (*wire.Network, error) {
	return read[wire.Network](ctx, c, "read the state of the network", request{path: "/v1/network"})
}

// Samples is [Client.Network] without the regions and the nodes.
func (c *Client) Samples(ctx context.Context) (*wire.Network, error) {
	return read[wire.Network](ctx, c, "read the samples of the last hour", request{
		path:  "/v1/network",
		query: url.Values{"only": {"samples"}},
	})
}

// Evidence returns the evidence against a region, or [wire.ErrNotFound]. Only voters keep evidence.
func (c *Client) Evidence(ctx context.Context, region string) (*wire.Evidence, error) {
	return get[wire.Evidence](ctx, c, "get the evidence against region "+region, "/v1/evidence/"+escape(region), nil)
}

// Patterns returns at most limit patterns that pass the filter, sorted by children and then by impact. It skips the
// first from of them. Other nodes may have other patterns.
func (c *Client) Patterns(ctx context.Context, f wire.PatternFilter, from int64, limit int) (*wire.Patterns, error) {
	q := query("region", f.Region, "agent", f.Agent, "name", f.Name, "from", number(from), "limit", number(limit))
	return read[wire.Patterns](ctx, c, "list the patterns", request{path: "/v1/patterns", query: q})
}

// Pattern returns a pattern by the digest of its envelope. The error matches [wire.ErrNotFound] if the node does not
// have it.
func (c *Client) Pattern(ctx context.Context, digest string) (*wire.PatternRecord, error) {
	return read[wire.PatternRecord](ctx, c, "read the pattern "+digest, request{path: "/v1/patterns/" + escape(digest)})
}

// A region's ledger in the formats of c2sp.org/tlog-tiles. Nothing is checked here. Package sdk/go/audit checks a whole
// ledger.

// entryBundleBytesMax is the largest size of a bundle: 256 entries with their lengths.
const entryBundleBytesMax = torchwood.TileWidth * (2 + 65535)

// Checkpoint returns the latest certificate of the region's ledger, with the signatures of outside witnesses.
// The error matches [wire.ErrNotFound] if there is no certificate yet.
func (c *Client) Checkpoint(ctx context.Context) ([]byte, error) {
	return c.raw(ctx, "read the checkpoint", request{path: "/checkpoint"}, "")
}

// Tile returns a tile of the region's ledger. Level -1 is a bundle of entries, for which the token must be a reader
// token, unless the region has opened its entries.
func (c *Client) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	r := request{path: "/" + torchwood.TilePath(t), tile: true}
	if t.L == -1 {
		r.token = token
		r.bytesMax = entryBundleBytesMax
	}
	return c.raw(ctx, "read "+r.path[1:], r, "")
}

// Snapshots lists the node's snapshots of the region's state. The token is the same as for [Client.Tile].
func (c *Client) Snapshots(ctx context.Context, token string) (*wire.Snapshots, error) {
	return read[wire.Snapshots](ctx, c, "list the snapshots", request{path: "/v1/snapshots", token: token})
}

// SnapshotPart returns bytes of a snapshot from an offset on, and none at its end. The error matches [wire.ErrNotFound]
// if the node has no snapshot of that size.
func (c *Client) SnapshotPart(ctx context.Context, size, offset int64, token string) ([]byte, error) {
	req := request{path: fmt.Sprint("/v1/snapshots/", size), query: query("offset", number(offset)), token: token}
	return c.raw(ctx, fmt.Sprint("read the snapshot of ", size, " entries"), req, "")
}

// ReportBackup tells the node that a backup is up to date, for its metrics. The token is the same as for [Client.Tile].
func (c *Client) ReportBackup(ctx context.Context, token string) error {
	req := request{method: http.MethodPost, path: "/v1/backups", token: token}
	_, err := c.raw(ctx, "report the backup", req, wire.MediaJSON)
	return err
}

// Stale returns a client for the same nodes with [Config.Stale]. Closing one of the two closes the idle connections of
// both.
func (c *Client) Stale() *Client {
	stale := &Client{cfg: c.cfg, nodes: c.nodes, seen: generations{positions: c.Generation()}}
	stale.cfg.Stale = true
	return stale
}
