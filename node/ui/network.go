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
)

// membersShownMax limits the members in the list of nodes.
const membersShownMax = 100

type networkPage struct {
	*wire.Status  // nil if the node does not answer
	Findings      []wire.Finding
	Working       bool // the region records proofs
	Quorum, Spare int  // regions that a certificate needs, and that may still fail
	Figures       []figure
	Own           *regionRow
	Rows          []*regionRow // the own region first
	Nodes         []nodeRow
	Tree          *treePart
	Hidden        int    // members that are not listed
	Open, Laptop  bool   // nodes may join without a token; the region is the user's own
	Flags         string // options with which a command reaches this node
}

// figure is a number with its last hour.
type figure struct {
	Name, Value, Note string
	theme.Chart
}

type regionRow struct {
	wire.NetworkRegion
	Mirror       *wire.RegionStatus // nil for the own region
	State, Class string             // what is wrong, if anything
	Convicted    bool
	Age, RTT     string
	Members      int
}

// Down returns the number of voters that are not alive.
func (r *regionRow) Down() int { return r.Voters - r.VotersAlive }

type nodeRow struct {
	Name, Role, Class, Note, RTT, Skew, Disk, Version string
	Term                                              uint64
	Entries                                           int64
	Skewed, DiskLow                                   bool
}

func (h *Handler) network(req *request) (*content, error) {
	s := req.state
	page := &networkPage{Findings: h.findings(req), Laptop: h.cfg.Document != "", Flags: req.logFlags}
	shown := &content{page: "network", title: "Network", data: page}
	if s.err != nil {
		return shown, nil //nolint:nilerr // the page lists this as a problem
	}

	n, err := h.region.region.Network(req.Context())
	if err != nil {
		return nil, err
	}

	page.Status = s.Status
	page.Open = n.OpenMembership
	page.Quorum = s.Attestation.Needed + 1
	page.Spare = s.Signing() - page.Quorum
	page.Working = s.Raft.Leader != "" || !hasFault(page.Findings)
	page.Own = &regionRow{}
	page.Rows = []*regionRow{page.Own}
	for _, r := range n.Regions {
		if row := s.regionRow(r); r.Region == s.Region {
			*page.Own = *row
		} else {
			page.Rows = append(page.Rows, row)
		}
	}

	page.addVoters(n.Nodes)
	page.addMembers(n.Nodes)
	page.addFigures(n)
	page.Tree = h.tree(req)
	return shown, nil
}

// regionRow returns a region's row in the table of the network. Of several states, it shows the gravest.
func (s *regionView) regionRow(n wire.NetworkRegion) *regionRow {
	row := &regionRow{NetworkRegion: n, RTT: millis(n.RTTMillis)}

	// A member knows only the sum of another region's nodes, and so cannot tell how many of them are members.
	if n.Voters > 0 {
		row.Members = max(0, n.Alive-n.VotersAlive)
	}
	if n.Time != 0 {
		row.Age = format.Duration(max(0, s.at.Sub(n.Time.Time())))
	}

	// s.Regions has only the other regions. Evidence against this one is in its attestation.
	status := &wire.RegionStatus{Evidence: n.Region == s.Region && s.Attestation.Evidence}
	if i := slices.IndexFunc(s.Regions, func(r wire.RegionStatus) bool { return r.Region == n.Region }); i >= 0 {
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
		row.Members = 0
	case time.Duration(status.LagMillis)*time.Millisecond > wire.MirrorLagMax:
		row.State = "behind"
		row.Class = "wait"
	}

	return row
}

// addVoters lists the voters. A voter has just asked the others, and a member relies on the last roster of its leader.
func (p *networkPage) addVoters(peers []wire.Peer) {
	own := p.Own
	asked := p.Role == wire.RoleVoter
	if asked {
		own.Leader = ""
		own.Voters = 0
		own.VotersAlive = 0
	}

	for _, voter := range p.Voters {
		var peer wire.Peer
		if i := slices.IndexFunc(peers, func(p wire.Peer) bool { return p.NodeKey == voter.NodeKey }); i >= 0 {
			peer = peers[i]
		}

		row := p.voterRow(voter, &peer)
		switch {
		case voter.Suffrage != wire.RoleVoter:
			row.Role = "Future voter"
		case voter.Silent, !asked && gone(&peer):
			row = nodeRow{Name: row.Name, Role: "Down", Class: "stop"}
		case voter.Leader, !asked && row.Name == own.Leader:
			row.Role = "Leader"
			own.Leader = row.Name
		case !asked && own.Leader == "":
			row.Role = "Voter"
		case voter.NodeKey == p.NodeKey && p.Raft.State == "candidate":
			row.Role = "Candidate"
		}

		if asked && voter.Suffrage == wire.RoleVoter {
			own.Voters++
			if !voter.Silent {
				own.VotersAlive++
			}
		}

		p.Nodes = append(p.Nodes, row)
	}
}

// voterRow returns a voter's row, with the role of a follower.
func (p *networkPage) voterRow(voter wire.VoterStatus, peer *wire.Peer) nodeRow {
	row := nodeRow{
		Name:    cmp.Or(voter.Name, voter.PeerID),
		Role:    "Follower",
		Note:    voter.Detail,
		RTT:     millis(peer.RTTMillis),
		Version: peer.Version,
		Term:    voter.Term,
		Entries: voter.Entries,
	}
	if voter.NodeKey == p.NodeKey {
		row.Term = p.Raft.Term
		row.Entries = p.Ledger.Size
		row.Version = p.Program
		voter.FreeBytes = cmp.Or(p.Disk, &wire.DiskStatus{}).FreeBytes
	} else if voter.Entries > 0 {
		row.setSkew(voter.ClockMillis)
	}

	if voter.FreeBytes > 0 {
		row.Disk = format.Bytes(voter.FreeBytes)
		row.DiskLow = p.Disk != nil && voter.FreeBytes < p.Disk.WarnBytes()
	}

	return row
}

func (p *networkPage) addMembers(peers []wire.Peer) {
	var rows []nodeRow
	if p.Role != wire.RoleVoter {
		rows = append(rows, nodeRow{Name: p.Node, Role: "Member", Entries: p.Ledger.Size, Version: p.Program})
	}

	up := len(rows)
	for _, m := range peers {
		unheard := m.State == "unknown" && !m.Connected
		isVoter := slices.ContainsFunc(p.Voters, func(v wire.VoterStatus) bool { return v.NodeKey == m.NodeKey })
		if unheard || isVoter {
			continue
		}

		r := nodeRow{
			Name:    cmp.Or(m.Name, m.PeerID),
			Role:    "Member",
			RTT:     millis(m.RTTMillis),
			Version: m.Version,
			Entries: int64(m.Entries), //nolint:gosec // only shown
		}
		if m.ClockMillis != nil {
			r.setSkew(*m.ClockMillis)
		}
		if gone(&m) {
			r = nodeRow{Name: r.Name, Role: r.Role, Class: "wait", Note: m.State}
		} else {
			up++
		}

		rows = append(rows, r)
	}

	if p.Role == wire.RoleVoter || p.Own.Leader == "" { // otherwise the roster has counted them
		p.Own.Members = up
	}

	p.Hidden = max(0, len(rows)-membersShownMax)
	p.Nodes = append(p.Nodes, rows[:len(rows)-p.Hidden]...)
}

func gone(p *wire.Peer) bool { return p.State == "suspect" || p.State == "left" }

func (r *nodeRow) setSkew(ahead int64) {
	off := (time.Duration(ahead) * time.Millisecond).Abs()
	r.Skew = cmp.Or(millis(float64(off.Milliseconds())), "0 ms")
	r.Skewed = off > wire.ClockSkewMax
	if ahead != 0 {
		r.Skew = map[bool]string{true: "+", false: "−"}[ahead > 0] + r.Skew
	}
}

// millis formats a number of milliseconds. It returns "" for 0, which means that nothing was measured.
func millis(ms float64) string {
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

// addFigures adds the page's key numbers, each with a chart of the past hour.
func (p *networkPage) addFigures(network *wire.Network) {
	add := func(name, value, note string, of func(*wire.Sample) (y float64, measured bool)) *figure {
		f := figure{name, value, note, theme.Chart{Label: name + " over the past hour"}}
		for i := range network.Samples {
			if y, measured := of(&network.Samples[i]); measured {
				f.Points = append(f.Points, theme.Point{X: float64(network.Samples[i].Time), Y: y})
			}
		}
		p.Figures = append(p.Figures, f)
		return &p.Figures[len(p.Figures)-1]
	}

	latency := func(name string, hour wire.Latency, of func(*wire.Sample) wire.Latency) {
		note := "p99; median " + millis(hour.MedianMillis)
		if hour.P99Millis == 0 {
			note = "only voters measure it"
			if p.Role == wire.RoleVoter {
				note = "none in the past hour"
			}
		}
		add(name, cmp.Or(millis(hour.P99Millis), "–"), note, func(s *wire.Sample) (float64, bool) {
			return of(s).P99Millis, of(s).P99Millis > 0
		})
	}

	rate := 0.0
	peak := 0.0
	for _, s := range network.Samples {
		rate = s.Rate
		peak = max(peak, s.Rate)
	}

	size := add("Ledger of "+p.Region, number(p.Ledger.Size), "entries", func(s *wire.Sample) (float64, bool) {
		return float64(s.Entries), true
	})
	if len(size.Points) > 0 {
		size.Min = size.Points[0].Y
	}

	add("New entries", fmt.Sprintf("%.1f/s", rate), fmt.Sprintf("the hour’s peak: %.1f", peak),
		func(s *wire.Sample) (float64, bool) {
			return s.Rate, true
		})
	latency("Commit latency", network.Commit, func(s *wire.Sample) wire.Latency { return s.Commit })
	latency("Certificate latency", network.Certificate, func(s *wire.Sample) wire.Latency { return s.Certificate })
	add("Regions that sign", fmt.Sprintf("%d of %d", p.Signing(), len(p.Rows)),
		fmt.Sprintf("a certificate needs %d", p.Quorum),
		func(s *wire.Sample) (float64, bool) { return float64(s.Signing), true }).Steps = true
}

// evidence sends the evidence against a region. `bizra verify` checks it.
func (h *Handler) evidence(w http.ResponseWriter, r *http.Request) {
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

// regionView is the status of the region, as a node reports it. If the node does not answer, it contains only an error.
type regionView struct {
	*wire.Status
	err error
	at  time.Time
}

const (
	statusValidFor = time.Second     // many open tabs cause only one request
	statusTimeout  = 4 * time.Second // after this, the page says that the node does not answer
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
