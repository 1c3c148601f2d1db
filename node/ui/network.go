package ui

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/ui/theme"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

type networkPage struct {
	*wire.Status      // nil if the node does not respond
	Findings          []wire.Finding
	Quorum, Spare     int // regions that a certificate needs, and that may still fail
	SpareKnown        bool
	Figures           []metric
	Own               *regionRow
	Rows              []*regionRow // the own region first
	Nodes             []nodeRow
	Tree              *treePart
	Open, Workstation bool   // nodes may join without a token; the region is the user's own
	Flags             string // options with which a command reaches this node
}

// metric is a number with its last hour.
type metric struct {
	Name, Value, Note string
	theme.Chart
}

type regionRow struct {
	wire.NetworkRegion
	Mirror       *wire.RegionStatus // nil for the own region
	State, Class string             // what is wrong, if anything
	Convicted    bool
	Age, RTT     string
	ReadReplicas int
}

// Down returns the number of voters that are not alive.
func (r *regionRow) Down() int { return r.Voters - r.VotersAlive }

type nodeRow struct {
	Name, Fingerprint, Role, Class, Note string
	RTT, Skew, Disk, Version             string
	Term                                 uint64
	Entries                              int64
	Skewed, DiskLow                      bool
}

func (h *Handler) showNetwork(req *request) (*content, error) {
	s := req.state
	page := &networkPage{Findings: h.listFindings(req), Workstation: h.cfg.Document != "", Flags: req.logFlags}
	shown := &content{page: "network", title: "Network", data: page}
	if s.err != nil {
		return shown, nil //nolint:nilerr // the page lists this as a problem
	}

	n, err := h.region.region.Network(req.Context())
	if err != nil {
		return nil, err
	}

	page.Status = s.Status
	page.Open = n.OpenAdmission
	page.Quorum = s.Attestation.Needed + 1
	page.Spare, page.SpareKnown = s.Signing()
	page.Spare -= page.Quorum
	page.Own = &regionRow{}
	page.Rows = []*regionRow{page.Own}
	for _, r := range n.Regions {
		if row := s.regionRow(r); r.Region == s.Region {
			*page.Own = *row
		} else {
			page.Rows = append(page.Rows, row)
		}
	}

	page.addNodes(n.Nodes)
	page.addMetrics(n)
	page.Tree = h.readTree(req)
	return shown, nil
}

// regionRow returns a region's row in the table of the network. Of several states, it shows the gravest.
func (s *regionView) regionRow(region wire.NetworkRegion) *regionRow {
	row := &regionRow{NetworkRegion: region, RTT: formatMillis(region.RTTMillis)}

	// A read replica knows only the total number of another region's nodes, not how many are read replicas.
	if region.Voters > 0 {
		row.ReadReplicas = max(0, region.Alive-region.VotersAlive)
	}
	if region.Time != 0 {
		row.Age = format.Duration(max(0, s.at.Sub(region.Time.Time())))
	}

	// s.Regions has only the other regions. Evidence against this one is in its attestation.
	status := &wire.RegionStatus{Evidence: region.Region == s.Region && s.Attestation.Evidence}
	if i := slices.IndexFunc(s.Regions, func(r wire.RegionStatus) bool { return r.Region == region.Region }); i >= 0 {
		status = &s.Regions[i]
		row.Mirror = &s.Regions[i]
	}

	switch {
	case status.Evidence:
		row.State = "convicted"
		row.Class = "stop"
		row.Convicted = true
	case status.Diverged != "":
		row.State = "diverged"
		row.Class = "stop"
	case status.Refuses != "" || status.Denied:
		row.State = "refuses"
		row.Class = "stop"
	case status.Silent:
		row.State = "silent"
		row.Class = "wait"

		// The region's last digest is out of date.
		row.Leader = ""
		row.Voters = 0
		row.VotersAlive = 0
		row.ReadReplicas = 0
	case slices.Contains(s.MissingRegions(), region.Region):
		row.State = "missing"
		row.Class = "wait"
	case status.NotSeenYet:
		row.State = "unknown"
		row.Class = "wait"
	case time.Duration(status.LagMillis)*time.Millisecond > wire.MirrorLagMax:
		row.State = "behind"
		row.Class = "wait"
	}

	return row
}

// addNodes lists the nodes of the status, and counts them for the row of the own region.
func (p *networkPage) addNodes(peers []wire.Peer) {
	own := p.Own
	own.Leader = ""
	own.Voters = 0
	own.VotersAlive = 0
	own.ReadReplicas = p.NodesOmitted

	for _, node := range p.Status.Nodes {
		p.Nodes = append(p.Nodes, p.nodeRow(node, peers))
		if node.Leader {
			own.Leader = node.Name
		}
		if node.Role == wire.RoleVoter {
			own.Voters++
		}

		switch {
		case node.State != wire.NodeUp:
		case node.Role == wire.RoleVoter:
			own.VotersAlive++
		case node.Role == wire.RoleReadReplica:
			own.ReadReplicas++
		}
	}
}

// nodeRow returns a node's row. Only a node that is up has measurements, because the others' are out of date.
func (p *networkPage) nodeRow(node wire.NodeStatus, peers []wire.Peer) nodeRow {
	var voter wire.VoterStatus
	if i := slices.IndexFunc(p.Voters, func(v wire.VoterStatus) bool { return v.NodeKey == node.NodeKey }); i >= 0 {
		voter = p.Voters[i]
	}

	row := nodeRow{Name: node.Name, Fingerprint: node.Fingerprint, Role: p.roleOf(node), Note: voter.Detail}
	if node.State != wire.NodeUp {
		row.Note = strings.TrimSuffix(node.State+": "+voter.Detail, ": ")
		row.Class = "wait"
		if voter.Silent {
			row.Class = "stop"
		}
		return row
	}

	row.Entries = node.Entries
	row.Version = node.Version
	row.Term = voter.Term
	if i := slices.IndexFunc(peers, func(peer wire.Peer) bool { return peer.NodeKey == node.NodeKey }); i >= 0 {
		row.RTT = formatMillis(peers[i].RTTMillis)
		if ahead := peers[i].ClockMillis; ahead != nil {
			row.setSkew(*ahead)
		}
	}

	if node.NodeKey == p.NodeKey {
		row.Term = p.Raft.Term
		voter.Disk = p.Disk
	} else if voter.Entries > 0 {
		row.setSkew(voter.ClockMillis)
	}

	if disk := voter.Disk; disk != nil {
		row.Disk = format.Bytes(disk.FreeBytes)
		row.DiskLow = disk.FreeBytes < disk.WarnBytes()
	}
	return row
}

func (p *networkPage) roleOf(node wire.NodeStatus) string {
	hasLeader := slices.ContainsFunc(p.Status.Nodes, func(n wire.NodeStatus) bool { return n.Leader })
	switch {
	case node.Role == wire.RoleReadReplica:
		return "Read replica"
	case node.Role != wire.RoleVoter:
		return "Joining voter"
	case node.Leader:
		return "Leader"
	case node.NodeKey == p.NodeKey && p.Raft.State == "candidate":
		return "Candidate"
	case hasLeader && node.State == wire.NodeUp:
		return "Follower"
	default:
		return "Voter"
	}
}

func (r *nodeRow) setSkew(ahead int64) {
	off := (time.Duration(ahead) * time.Millisecond).Abs()
	r.Skew = cmp.Or(formatMillis(float64(off.Milliseconds())), "0 ms")
	r.Skewed = off > wire.ClockSkewMax
	if ahead != 0 {
		r.Skew = map[bool]string{true: "+", false: "−"}[ahead > 0] + r.Skew
	}
}

// formatMillis formats a number of milliseconds. It returns "" for 0, which means that nothing was measured.
func formatMillis(ms float64) string {
	switch {
	case ms <= 0:
		return ""
	case ms < 10:
		return strings.TrimSuffix(fmt.Sprintf("%.1f", max(ms, 0.1)), ".0") + " ms"
	case ms < 1000:
		return fmt.Sprintf("%.0f ms", ms)
	}
	return format.Duration(time.Duration(ms * float64(time.Millisecond)))
}

// addMetrics adds the page's key numbers, each with a chart of the past hour.
func (p *networkPage) addMetrics(network *wire.Network) {
	add := func(name, value, note string, of func(*wire.Sample) (y float64, measured bool)) *metric {
		f := metric{name, value, note, theme.Chart{Label: name + " over the past hour"}}
		for i := range network.Samples {
			if y, measured := of(&network.Samples[i]); measured {
				f.Points = append(f.Points, theme.Point{X: float64(network.Samples[i].Time), Y: y})
			}
		}
		p.Figures = append(p.Figures, f)
		return &p.Figures[len(p.Figures)-1]
	}

	latency := func(name string, hour wire.Latency, of func(*wire.Sample) wire.Latency) {
		note := "p99; median " + formatMillis(hour.MedianMillis)
		if hour.P99Millis == 0 {
			note = "measured on voters only"
			if p.Role == wire.RoleVoter {
				note = "none in the past hour"
			}
		}
		add(name, cmp.Or(formatMillis(hour.P99Millis), "–"), note, func(s *wire.Sample) (float64, bool) {
			return of(s).P99Millis, of(s).P99Millis > 0
		})
	}

	rate := 0.0
	peak := 0.0
	for _, s := range network.Samples {
		rate = s.Rate
		peak = max(peak, s.Rate)
	}

	size := add("Ledger size ("+p.Region+")", formatNumber(p.Ledger.Size), "entries",
		func(s *wire.Sample) (float64, bool) {
			return float64(s.Entries), true
		})
	if len(size.Points) > 0 {
		size.Min = size.Points[0].Y
	}

	add("New entries", fmt.Sprintf("%.1f/s", rate), fmt.Sprintf("past-hour peak: %.1f", peak),
		func(s *wire.Sample) (float64, bool) {
			return s.Rate, true
		})
	latency("Commit latency", network.Commit, func(s *wire.Sample) wire.Latency { return s.Commit })
	latency("Certificate latency", network.Certificate, func(s *wire.Sample) wire.Latency { return s.Certificate })
	add("Signing regions", cmp.Or(describe.SigningRegions(p.Status), "Unknown"),
		fmt.Sprintf("a certificate requires %d", p.Quorum),
		func(s *wire.Sample) (float64, bool) { return float64(s.Signing), true }).Steps = true
}

// serveEvidence sends the evidence against a region. `bizra verify` checks it.
func (h *Handler) serveEvidence(w http.ResponseWriter, r *http.Request) {
	e, err := h.cfg.Region.Evidence(r.Context(), r.PathValue("region"))
	if err != nil {
		status := http.StatusBadGateway
		if errors.Is(err, wire.ErrNotFound) {
			status = http.StatusNotFound
		}
		http.Error(w, format.Capitalize(reasonOf(err)), status)
		return
	}
	w.Header().Set("Content-Type", wire.MediaJSON)
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="evidence-%s.json"`,
		notPlain.ReplaceAllString(e.Region, "_")))
	_ = json.NewEncoder(w).Encode(e) //nolint:errchkjson // an error means that the browser has disconnected
}

// regionView is the status of the region, as a node reports it. If the node does not respond, it contains only an
// error.
type regionView struct {
	*wire.Status
	err error
	at  time.Time
}

const (
	statusValidFor = time.Second     // many open tabs cause only one request
	statusTimeout  = 4 * time.Second // after this, the page says that the node does not respond
)

// statusCache gets the status of the region, at most once a second.
type statusCache struct {
	region *client.Client
	mu     sync.Mutex // held during a request
	last   *regionView
}

func (l *statusCache) get(ctx context.Context) *regionView {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.last != nil && time.Since(l.last.at) < statusValidFor {
		return l.last
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), statusTimeout) // other requests use the result too
	defer cancel()

	s := &regionView{}
	s.Status, s.err = l.region.Status(ctx)
	s.at = time.Now()
	l.last = s
	return s
}
