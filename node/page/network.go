package page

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
	"github.com/bizra/bizra/node/page/theme"
	"github.com/bizra/bizra/sdk/go/client"
)

// membersShownMax limits the members in the list of nodes.
const membersShownMax = 100

type networkPage struct {
	*client.Status // nil if the node does not answer
	Problems       []Problem
	Working        bool // the region records proofs
	Quorum, Spare  int  // regions that a certificate needs, and that may still fail
	Figures        []figure
	Own            *regionRow
	Rows           []*regionRow // the own region first
	Nodes          []nodeRow
	Tree           *treePart
	Hidden         int    // members that are not listed
	Open, Laptop   bool   // nodes may join without a token; the region is the user's own
	Flags          string // options with which a command reaches this node
}

// figure is a number with its last hour.
type figure struct {
	Name, Value, Note string
	theme.Chart
}

type regionRow struct {
	client.NetworkRegion
	Mirror       *client.RegionStatus // nil for the own region
	State, Class string               // what is wrong, if anything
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

func (h *Handler) network(q *request) (*content, error) {
	s := q.state
	p := &networkPage{Problems: h.problems(q), Laptop: h.cfg.Document != "", Flags: q.logFlags}
	c := &content{page: "network", title: "Network", data: p}
	if s.err != nil {
		return c, nil //nolint:nilerr // the page lists this as a problem
	}

	n, err := h.region.region.Network(q.Context())
	if err != nil {
		return nil, err
	}

	p.Status = s.Status
	p.Open = n.OpenMembership
	p.Quorum = s.Attestation.Needed + 1
	p.Spare, p.Working = s.Signing()-p.Quorum, s.Raft.Leader != "" || !slices.ContainsFunc(p.Problems, Problem.Urgent)
	p.Own = &regionRow{}
	p.Rows = []*regionRow{p.Own}
	for _, r := range n.Regions {
		if row := s.regionRow(r); r.Region == s.Region {
			*p.Own = *row
		} else {
			p.Rows = append(p.Rows, row)
		}
	}

	p.addVoters(n.Nodes)
	p.addMembers(n.Nodes)
	p.addFigures(n)
	p.Tree = h.tree(q)
	return c, nil
}

func (s *regionView) regionRow(n client.NetworkRegion) *regionRow {
	r := &regionRow{NetworkRegion: n, RTT: millis(n.RTTMillis)}
	if n.Voters > 0 { // a member knows only the sum of another region's nodes
		r.Members = max(0, n.Alive-n.VotersAlive)
	}
	if n.Time != 0 {
		r.Age = format.Duration(max(0, s.at.Sub(n.Time.Time())))
	}

	o := &client.RegionStatus{Evidence: n.Region == s.Region && s.Attestation.Evidence}
	if i := slices.IndexFunc(s.Regions, func(o client.RegionStatus) bool { return o.Region == n.Region }); i >= 0 {
		o = &s.Regions[i]
		r.Mirror = &s.Regions[i]
	}

	switch {
	case o.Evidence:
		r.State = "convicted"
		r.Class = "stop"
		r.Convicted = true
	case o.Diverged != "":
		r.State = "diverged"
		r.Class = "stop"
	case o.Refuses != "" || o.Denied:
		r.State = "refuses"
		r.Class = "stop"
	case o.Silent:
		r.State, r.Class, r.Leader, r.Voters, r.VotersAlive, r.Members = "silent", "wait", "", 0, 0, 0 // its last digest is out of date
	case time.Duration(o.LagMillis)*time.Millisecond > behindMax:
		r.State = "behind"
		r.Class = "wait"
	}

	return r
}

// addVoters lists the voters. A voter has just asked the others, and a member relies on the last roster of its leader.
func (p *networkPage) addVoters(peers []client.Peer) {
	own := p.Own
	asked := p.Role == client.RoleVoter
	if asked {
		own.Leader = ""
		own.Voters = 0
		own.VotersAlive = 0
	}

	for _, v := range p.Voters {
		var peer client.Peer
		if i := slices.IndexFunc(peers, func(p client.Peer) bool { return p.NodeKey == v.NodeKey }); i >= 0 {
			peer = peers[i]
		}

		r := nodeRow{
			Name:    cmp.Or(v.Name, v.PeerID),
			Role:    "Follower",
			Note:    v.Detail,
			RTT:     millis(peer.RTTMillis),
			Version: peer.Version,
			Term:    v.Term,
			Entries: v.Entries,
		}
		if v.NodeKey == p.NodeKey {
			r.Term = p.Raft.Term
			r.Entries = p.Ledger.Size
			r.Version = p.Program
			v.FreeBytes = cmp.Or(p.Disk, &client.DiskStatus{}).FreeBytes
		} else if v.Entries > 0 {
			r.setSkew(v.ClockMillis)
		}

		if v.FreeBytes > 0 {
			r.Disk, r.DiskLow = format.Bytes(v.FreeBytes), p.Disk != nil && v.FreeBytes < diskLowTimes*p.Disk.MinBytes
		}

		switch {
		case v.Suffrage != client.RoleVoter:
			r.Role = "Future voter"
		case v.Silent || !asked && gone(&peer):
			r = nodeRow{Name: r.Name, Role: "Down", Class: "stop"}
		case v.Leader || !asked && r.Name == own.Leader:
			r.Role = "Leader"
			own.Leader = r.Name
		case !asked && own.Leader == "":
			r.Role = "Voter"
		case v.NodeKey == p.NodeKey && p.Raft.State == "candidate":
			r.Role = "Candidate"
		}

		if asked && v.Suffrage == client.RoleVoter {
			own.Voters++
			if !v.Silent {
				own.VotersAlive++
			}
		}

		p.Nodes = append(p.Nodes, r)
	}
}

func (p *networkPage) addMembers(peers []client.Peer) {
	var rows []nodeRow
	if p.Role != client.RoleVoter {
		rows = append(rows, nodeRow{Name: p.Node, Role: "Member", Entries: p.Ledger.Size, Version: p.Program})
	}

	up := len(rows)
	for _, m := range peers {
		if m.State == "unknown" && !m.Connected || slices.ContainsFunc(p.Voters, func(v client.VoterStatus) bool { return v.NodeKey == m.NodeKey }) {
			continue
		}

		r := nodeRow{Name: cmp.Or(m.Name, m.PeerID), Role: "Member", RTT: millis(m.RTTMillis), Version: m.Version, Entries: int64(m.Entries)} //nolint:gosec // only shown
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

	if p.Role == client.RoleVoter || p.Own.Leader == "" { // otherwise the roster has counted them
		p.Own.Members = up
	}

	p.Hidden = max(0, len(rows)-membersShownMax)
	p.Nodes = append(p.Nodes, rows[:len(rows)-p.Hidden]...)
}

func gone(p *client.Peer) bool { return p.State == "suspect" || p.State == "left" }

func (r *nodeRow) setSkew(ahead int64) {
	off := (time.Duration(ahead) * time.Millisecond).Abs()
	r.Skew = cmp.Or(millis(float64(off.Milliseconds())), "0 ms")
	r.Skewed = off > clockOffMax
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

func (p *networkPage) addFigures(n *client.Network) {
	add := func(name, value, note string, of func(*client.Sample) (y float64, measured bool)) *figure {
		f := figure{name, value, note, theme.Chart{Label: name + " over the past hour"}}
		for i := range n.Samples {
			if y, measured := of(&n.Samples[i]); measured {
				f.Points = append(f.Points, theme.Point{X: float64(n.Samples[i].Time), Y: y})
			}
		}
		p.Figures = append(p.Figures, f)
		return &p.Figures[len(p.Figures)-1]
	}

	latency := func(name string, hour client.Latency, of func(*client.Sample) client.Latency) {
		note := "p99; median " + millis(hour.MedianMillis)
		if hour.P99Millis == 0 {
			note = map[bool]string{true: "none in the past hour", false: "only voters measure it"}[p.Role == client.RoleVoter]
		}
		add(name, cmp.Or(millis(hour.P99Millis), "–"), note, func(s *client.Sample) (float64, bool) {
			return of(s).P99Millis, of(s).P99Millis > 0
		})
	}

	rate := 0.0
	peak := 0.0
	for _, s := range n.Samples {
		rate = s.Rate
		peak = max(peak, s.Rate)
	}

	size := add("Ledger of "+p.Region, number(p.Ledger.Size), "entries", func(s *client.Sample) (float64, bool) {
		return float64(s.Entries), true
	})
	if len(size.Points) > 0 {
		size.Min = size.Points[0].Y
	}

	add("New entries", fmt.Sprintf("%.1f/s", rate), fmt.Sprintf("the hour’s peak: %.1f", peak), func(s *client.Sample) (float64, bool) {
		return s.Rate, true
	})
	latency("Commit latency", n.Commit, func(s *client.Sample) client.Latency { return s.Commit })
	latency("Certificate latency", n.Certificate, func(s *client.Sample) client.Latency { return s.Certificate })
	add("Regions that sign", fmt.Sprintf("%d of %d", p.Signing(), len(p.Rows)), fmt.Sprintf("a certificate needs %d", p.Quorum),
		func(s *client.Sample) (float64, bool) { return float64(s.Signing), true }).Steps = true
}

// evidence sends the evidence against a region. `bizra verify` checks it.
func (h *Handler) evidence(w http.ResponseWriter, r *http.Request) {
	e, err := h.cfg.Region.Evidence(r.Context(), r.PathValue("region"))
	if err != nil {
		http.Error(w, format.Capital(reasonOf(err)), map[bool]int{true: http.StatusNotFound, false: http.StatusBadGateway}[errors.Is(err, client.ErrNotFound)])
		return
	}
	w.Header().Set("Content-Type", client.MediaJSON)
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="evidence-%s.json"`,
		notPlain.ReplaceAllString(e.Region, "_")))
	_ = json.NewEncoder(w).Encode(e) //nolint:errchkjson // an error means that the browser has disconnected
}

// regionView is the status of the region, as a node reports it. If the node does not answer, it contains only an error.
type regionView struct {
	*client.Status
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
