package client

import (
	"context"
	"crypto/rand"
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

// get requests a JSON document. With [Config.Stale], the node responds from its own state, which may be behind.
func get[T any](ctx context.Context, c *Client, what, path string, query url.Values) (*T, error) {
	return read[T](ctx, c, what, request{path: path, query: c.withConsistency(query)})
}

// withConsistency adds [Config.Stale] to a query, which may be nil.
func (c *Client) withConsistency(query url.Values) url.Values {
	if c.cfg.Stale {
		if query == nil {
			query = url.Values{}
		}
		query.Set("consistency", "stale")
	}
	return query
}

// read requests a JSON document. It ignores [Config.Stale], for routes without a consistency parameter. The result is
// never nil, even with an error.
func read[T any](ctx context.Context, c *Client, what string, r request) (*T, error) {
	var document T
	body, err := c.readRaw(ctx, what, r, wire.MediaJSON)
	if err != nil {
		return &document, err
	}
	if err := json.Unmarshal(body, &document); err != nil {
		return &document, fmt.Errorf("%s: decode response: %w", what, err)
	}
	return &document, nil
}

// readRaw sends a request and returns the body of the response, which must have the given media type unless that is "".
// It also tracks the generation. what describes the request in errors.
func (c *Client) readRaw(ctx context.Context, what string, r request, media string) ([]byte, error) {
	c.generations.addToRequest(&r)
	resp, err := c.doIndexed(ctx, r)
	if err == nil {
		c.generations.observeResponse(&r, resp)
		err = resp.checkMediaType(media)
	}

	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	return resp.body, nil
}

// query builds query parameters from alternating names and values. It omits empty values.
func query(parameters ...string) url.Values {
	q := url.Values{}
	for p := range slices.Chunk(parameters, 2) {
		if p[1] != "" {
			q.Set(p[0], p[1])
		}
	}
	return q
}

// intParam formats a number as a query parameter. 0 gives "".
func intParam[T int | int64](n T) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatInt(int64(n), 10)
}

// Receipt returns the receipt for a proof. The id is the envelope's digest, its envelope_id, or its entry index. The
// error matches [wire.ErrNotFound] if the node has no entry for the proof. A pruned entry can be looked up only by
// index; if it is not in the node's archive, the error matches [merkle.ErrPruned].
func (c *Client) Receipt(ctx context.Context, id string) (*outcome.Receipt, error) {
	r, err := get[outcome.Receipt](ctx, c, "read receipt for "+id, "/v1/proofs/"+escape(id), nil)
	if err != nil {
		return r, err
	}
	return r, checkReceiptID(r, id)
}

// checkReceiptID returns [ErrOtherProof] if id is a digest and the receipt has a different one. Other kinds of ID are
// not checked.
func checkReceiptID(r *outcome.Receipt, id string) error {
	if !pci.DecodeHex(make([]byte, 32), strings.ToLower(id)) {
		return nil // an envelope_id is chosen by the sender, and cannot be checked
	}
	if err := checkDigest(r, strings.ToLower(id)); err != nil {
		return fmt.Errorf("receipt of %s: %w", id, err)
	}
	return nil
}

// Inclusion returns the inclusion proof for a ledger entry. The id is the same as for [Client.Receipt]. The caller must
// check the result with [wire.Inclusion.Verify].
func (c *Client) Inclusion(ctx context.Context, id string) (*wire.Inclusion, error) {
	return get[wire.Inclusion](ctx, c, "read inclusion proof for "+id, "/v1/proofs/"+escape(id)+"/inclusion", nil)
}

// Session returns the state of a session. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) Session(ctx context.Context, id string) (*wire.Session, error) {
	return get[wire.Session](ctx, c, "read session "+id, "/v1/sessions/"+escape(id), nil)
}

// Sessions returns up to limit sessions, starting after the given ID. If limit is 0, the node's default is used.
func (c *Client) Sessions(ctx context.Context, after string, limit int) (*wire.Sessions, error) {
	page := query("after", after, "limit", intParam(limit))
	return get[wire.Sessions](ctx, c, "list sessions", "/v1/sessions", page)
}

// History returns up to limit steps of a session in creation order, starting at the given step number.
func (c *Client) History(ctx context.Context, id string, from int64, limit int) (*wire.History, error) {
	return get[wire.History](ctx, c, "read the history of session "+id, "/v1/sessions/"+escape(id)+"/history",
		query("from", intParam(from), "limit", intParam(limit)))
}

// Agents returns up to limit registered agents, starting after the given ID.
func (c *Client) Agents(ctx context.Context, after string, limit int) (*wire.Agents, error) {
	return get[wire.Agents](ctx, c, "list agents", "/v1/agents", query("after", after, "limit", intParam(limit)))
}

// Agent returns the region's record of an agent. The error matches [wire.ErrNotFound] if there is none.
func (c *Client) Agent(ctx context.Context, id string) (*wire.AgentRecord, error) {
	return get[wire.AgentRecord](ctx, c, "read agent "+id, "/v1/agents/"+escape(id), nil)
}

// agentPagesMax limits the search of [Client.AgentOf].
const agentPagesMax = 10

// AgentOf returns the agent ID registered for a key. It returns "" if the key is unknown, or if the agent has a
// non-default ID and is not in the first ten pages of agents.
func (c *Client) AgentOf(ctx context.Context, key pci.Signer) (string, error) {
	public := fmt.Sprintf("%x", key.Public())
	agent, err := c.Agent(ctx, Sender{Key: key}.ID())
	if err == nil && agent.PublicKey == public {
		return agent.AgentID, nil
	}
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return "", err
	}

	// The key is not registered under its default ID, so search the list of agents.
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

// Policy returns the policy_hash to sign, and the active constitution. If the region withholds the constitution from
// this client, Policy authenticates with each of [Config.Keys] in turn. If none has access, it returns only the hashes.
func (c *Client) Policy(ctx context.Context) (*Policy, error) {
	policy, err := c.readPolicy(ctx)
	if err != nil || len(policy.Constitution) > 0 || c.cfg.Keys == nil {
		return policy, err
	}
	return c.readPolicyWithKeys(ctx, policy, c.cfg.Keys()...)
}

// readPolicyWithKeys reads the policy again with each key in turn, until the region includes the constitution. If it
// does so for none of the keys, the given policy is returned.
func (c *Client) readPolicyWithKeys(ctx context.Context, policy *Policy, keys ...pci.Signer) (*Policy, error) {
	for _, key := range keys {
		token, err := policy.newKeyToken(key)
		if err != nil {
			return policy, err
		}
		if full, err := c.WithToken(token).readPolicy(ctx); err != nil || len(full.Constitution) > 0 {
			return full, err
		}
	}
	return policy, nil
}

func (c *Client) readPolicy(ctx context.Context) (*Policy, error) {
	return get[Policy](ctx, c, "read policy", "/v1/policy", nil)
}

// readPolicyHashes reads the policy without its rules.
func (c *Client) readPolicyHashes(ctx context.Context) (*Policy, error) {
	hashesOnly := request{path: "/v1/policy", query: c.withConsistency(nil), prefer: wire.PreferMinimal}
	return read[Policy](ctx, c, "read policy", hashesOnly)
}

// Federation returns the active federation document.
func (c *Client) Federation(ctx context.Context) (*wire.Federation, error) {
	return get[wire.Federation](ctx, c, "read federation document", "/v1/federation", nil)
}

// FederationStatus returns the proposed federation documents and the regions' progress toward adopting one, as seen by
// the responding node.
func (c *Client) FederationStatus(ctx context.Context) (*wire.FederationStatus, error) {
	return read[wire.FederationStatus](ctx, c, "read proposed federation documents", request{
		path: "/v1/federation/status",
	})
}

// Status returns the status of the responding node.
func (c *Client) Status(ctx context.Context) (*wire.Status, error) {
	return read[wire.Status](ctx, c, "read status", request{path: "/v1/status"})
}

// Reachability tests the connections between the responding node and the voters of its region, in both directions.
func (c *Client) Reachability(ctx context.Context) (*wire.Reachability, error) {
	return read[wire.Reachability](ctx, c, "check connectivity", request{path: "/v1/reachability"})
}

// Peers returns the responding node's known peers and the number of nodes in each region.
func (c *Client) Peers(ctx context.Context) (*wire.Peers, error) {
	return read[wire.Peers](ctx, c, "list peers", request{path: "/v1/peers"})
}

// Network returns the responding node's view of the federation and of the last hour in its region.
func (c *Client) Network(ctx context.Context) (*wire.Network, error) {
	return read[wire.Network](ctx, c, "read network status", request{path: "/v1/network"})
}

// Samples is like [Client.Network] but omits the regions and nodes.
func (c *Client) Samples(ctx context.Context) (*wire.Network, error) {
	return read[wire.Network](ctx, c, "read network samples", request{
		path:  "/v1/network",
		query: url.Values{"only": {"samples"}},
	})
}

// Evidence returns the evidence against a region, or [wire.ErrNotFound]. Only voters keep evidence.
func (c *Client) Evidence(ctx context.Context, region string) (*wire.Evidence, error) {
	return get[wire.Evidence](ctx, c, "get evidence against region "+region, "/v1/evidence/"+escape(region), nil)
}

// Patterns returns up to limit patterns that match the filter, sorted by children and then by impact, starting at
// offset from. Results may differ between nodes.
func (c *Client) Patterns(ctx context.Context, f wire.PatternFilter, from int64, limit int) (*wire.Patterns, error) {
	q := query("region", f.Region, "agent", f.Agent, "name", f.Name, "from", intParam(from), "limit", intParam(limit))
	return read[wire.Patterns](ctx, c, "list patterns", request{path: "/v1/patterns", query: q})
}

// Pattern returns the pattern with the given envelope digest. The error matches [wire.ErrNotFound] if the node does not
// have it.
func (c *Client) Pattern(ctx context.Context, digest string) (*wire.PatternRecord, error) {
	return read[wire.PatternRecord](ctx, c, "read pattern "+digest, request{path: "/v1/patterns/" + escape(digest)})
}

// A region's ledger in the formats of c2sp.org/tlog-tiles. Nothing is checked here. Package sdk/go/audit checks a whole
// ledger.

// entryBundleBytesMax is the largest size of a bundle: 256 entries with their lengths.
const entryBundleBytesMax = torchwood.TileWidth * (2 + 65535)

// Checkpoint returns the latest certificate for the region's ledger, including signatures from external witnesses. The
// error matches [wire.ErrNotFound] if there is no certificate yet.
func (c *Client) Checkpoint(ctx context.Context) ([]byte, error) {
	return c.readRaw(ctx, "read checkpoint", request{path: "/checkpoint"}, "")
}

// Tile returns a tile of the region's ledger. Level -1 selects an entry bundle, which requires a reader token unless
// the region's entries are public.
func (c *Client) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	r := request{path: "/" + torchwood.TilePath(t), isTile: true}
	if t.L == -1 {
		r.token = token
		r.bytesMax = entryBundleBytesMax
	}
	return c.readRaw(ctx, "read "+r.path[1:], r, "")
}

// Snapshots lists the node's snapshots of the region's state. The token is the same as for [Client.Tile].
func (c *Client) Snapshots(ctx context.Context, token string) (*wire.Snapshots, error) {
	return read[wire.Snapshots](ctx, c, "list snapshots", request{path: "/v1/snapshots", token: token})
}

// SnapshotPart returns a chunk of a snapshot starting at the given offset. The chunk is empty at the end of the
// snapshot. The error matches [wire.ErrNotFound] if the node has no snapshot of that size.
func (c *Client) SnapshotPart(ctx context.Context, size, offset int64, token string) ([]byte, error) {
	req := request{path: fmt.Sprint("/v1/snapshots/", size), query: query("offset", intParam(offset)), token: token}
	return c.readRaw(ctx, fmt.Sprint("read snapshot at ", size, " entries"), req, "")
}

// ReportBackup tells the node that a backup is up to date, for its metrics. The token is the same as for [Client.Tile].
func (c *Client) ReportBackup(ctx context.Context, token string) error {
	req := request{method: http.MethodPost, path: "/v1/backups", token: token}
	_, err := c.readRaw(ctx, "report backup", req, wire.MediaJSON)
	return err
}

// ReportAudit tells the node the result of an audit, for its metrics. See [wire.AuditOfNode] for the values.
func (c *Client) ReportAudit(ctx context.Context, source, result, token string) error {
	req := request{method: http.MethodPost, path: "/v1/audits/" + source + "/" + result, token: token}
	_, err := c.readRaw(ctx, "report audit", req, wire.MediaJSON)
	return err
}

// CheckDisk makes the node verify its state and its snapshots, and waits until it is done. The node keeps running even
// if it finds damage.
func (c *Client) CheckDisk(ctx context.Context, token string) (*wire.DiskCheck, error) {
	req := request{method: http.MethodPost, path: "/v1/disk-checks/" + rand.Text(), token: token}
	for {
		// The node holds each request for a few seconds.
		if result, err := read[wire.DiskCheck](ctx, c, "check the node's disk", req); err != nil || result.Done {
			return result, err
		}
	}
}

// Stale returns a client for the same nodes with [Config.Stale] set. Closing either client closes the idle connections
// of both.
func (c *Client) Stale() *Client {
	stale := &Client{cfg: c.cfg, nodes: c.nodes, generations: generationTracker{positions: c.Generation()}}
	stale.cfg.Stale = true
	return stale
}

// AgentLimits returns what an agent has used of the limits of the rules. It requires the reader role.
func (c *Client) AgentLimits(ctx context.Context, id string) (*wire.AgentLimits, error) {
	return get[wire.AgentLimits](ctx, c, "read the limits of agent "+id, "/v1/agents/"+escape(id)+"/limits", nil)
}
