package doctor

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

const (
	headlineHealthy = "Everything is healthy."
	headlineNow     = "Needs attention now."
	headlineToday   = "Needs attention today."
	headlineUnknown = "Health could not be fully determined."
)

// federatedFacts returns the healthy facts of a node in region a, one of four.
func federatedFacts(node string) *facts {
	f := healthyFacts(node)
	s := f.status
	s.Attestation = wire.AttestationStatus{Attested: s.Ledger.Size, Needed: 2}
	s.Local = &wire.LocalEvent{}
	for _, name := range []string{"b", "c", "d"} {
		s.Regions = append(s.Regions, wire.RegionStatus{Region: name, Following: true})
	}
	for _, voter := range s.Voters {
		s.Nodes = append(s.Nodes, wire.NodeStatus{
			Name: voter.Name, NodeKey: voter.NodeKey, Role: wire.RoleVoter, State: wire.NodeUp,
		})
	}
	return f
}

// addUnattestedCheckpoint lets a checkpoint wait for the votes of all other regions.
func (f *facts) addUnattestedCheckpoint(age time.Duration) {
	f.status.Ledger.Size++
	f.status.Attestation.WaitingMillis = age.Milliseconds()
	if f.status.Role == wire.RoleVoter {
		f.status.Attestation.Missing = []string{"b", "c", "d"}
	}
}

// ServeHTTP responds as a node with these facts, and without any calls.
func (f *facts) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	network := wire.Network{}
	for _, name := range []string{"a", "b", "c", "d"} {
		network.Regions = append(network.Regions, wire.NetworkRegion{Region: name})
	}

	response := map[string]any{
		"/v1/status": f.status, "/v1/network": network, "/v1/reachability": wire.Reachability{Voters: f.voters},
	}[r.URL.Path]
	if response == nil {
		response = struct{}{}
	}

	w.Header().Set("Content-Type", wire.MediaJSON)
	if r.URL.Path == "/v1/policy" && f.readErr != nil {
		w.Header().Set("Content-Type", wire.MediaProblem)
		w.Header().Set("Retry-After", "3600") // so that the client gives up at once
		w.WriteHeader(http.StatusServiceUnavailable)
		response = wire.Problem{Status: http.StatusServiceUnavailable, Detail: f.readErr.Error()}
	}
	_ = json.NewEncoder(w).Encode(response) // the client reports a broken response
}

// observer shows a node with the real program and the real pages.
type observer struct {
	t            *testing.T
	program, url string
}

func (o observer) run(command string) (text string, code int) {
	cmd := exec.CommandContext(o.t.Context(), o.program, command, "--node", o.url)
	cmd.Env = append(os.Environ(), "HOME="+o.t.TempDir(), "BIZRA_HOME=")
	out, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		o.t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// page returns the text of a page, with the backquotes of its commands.
func (o observer) page(path string) string {
	region := check.Must(client.New(client.Config{URLs: []string{o.url}, RetriesMax: -1, Stale: true}))
	defer region.Close()

	w := httptest.NewRecorder()
	check.Must(ui.New(ui.Config{Region: region})).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))

	text := regexp.MustCompile(`</?code[^>]*>`).ReplaceAllString(w.Body.String(), "`")
	return html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(text, ""))
}

type condition struct {
	name, node string
	change     func(*facts)
	headline   string
	says       string // in all three views
	signing    string // in status and on the page
}

func conditions() []condition {
	const all, unknown = "4 of 4 regions are signing", "The number of signing regions is unknown"
	return []condition{
		{"healthy", "a-1", func(*facts) {}, headlineHealthy, "", all},
		{"a new checkpoint", "a-1", func(f *facts) { f.addUnattestedCheckpoint(time.Second) }, headlineHealthy, "", all},
		{
			"votes are slow", "a-1", func(f *facts) { f.addUnattestedCheckpoint(7 * time.Second) },
			headlineToday, "Votes from regions b, c and d are missing", "1 of 4 regions are signing",
		},
		{
			"three of four regions are dead", "a-1", func(f *facts) { f.addUnattestedCheckpoint(25 * time.Second) },
			headlineNow, "25 s old. Votes from regions b, c and d are missing", "1 of 4 regions are signing",
		},
		{
			"the same on a read replica", "m", func(f *facts) { f.addUnattestedCheckpoint(25 * time.Second) },
			headlineNow, "m cannot tell which signatures are missing", "Too few regions are signing; a certificate requires 3",
		},
		{"isolated for over 90 s", "a-1", func(f *facts) {
			f.addUnattestedCheckpoint(100 * time.Second)
			f.status.Local = &wire.LocalEvent{Local: true, Since: "noon"}
		}, headlineNow, "no contact with any other region since noon", "1 of 4 regions are signing"},
		{"own region in EVIDENCE", "a-1", func(f *facts) {
			f.status.Attestation.Evidence = true
			f.status.Attestation.Unsigned = "it needs new keys"
		}, headlineNow, "docs/cluster/backup.md#a-region-signed-conflicting-statements", "0 of 4 regions are signing"},
		{
			"another region in EVIDENCE", "a-1", func(f *facts) { f.status.Regions[1].Evidence = true },
			headlineNow, "Region c is in EVIDENCE", "3 of 4 regions are signing",
		},
		{"no leader", "a-1", func(f *facts) {
			f.disconnectVoters(2, "refused", wire.ProbePortClosed)
			f.loseLeader("no leader")
		}, headlineNow, "Region a has no leader", unknown},
		{
			"a voter is down", "a-1", func(f *facts) { f.disconnectVoters(1, "refused", wire.ProbePortClosed) },
			headlineNow, "a-3 is not responding", all,
		},
		{"retention differs", "a-1", func(f *facts) {
			f.status.Voters[0].Retention = "--keep 90d --archive /a"
			f.status.Voters[2].Retention = "--keep all"
		}, headlineToday, "--keep 90d --archive /a on a-1; --keep all on a-3", all},
		{
			"a voter is unknown", "m", func(f *facts) { f.status.Nodes[2].State = wire.NodeUnknown },
			headlineUnknown, "m cannot determine the state of a-3", all,
		},
		{
			"a region is unknown", "a-1", func(f *facts) { f.status.Regions[0].NotSeenYet = true },
			headlineUnknown, "a-1 has not heard from region b yet", unknown,
		},
		{
			"the node may be behind", "m", func(f *facts) { f.status.Unconfirmed = "a read took too long" },
			headlineUnknown, "m cannot confirm that it is up to date", unknown,
		},
	}
}

// TestFindings_AgreeInStatusDoctorAndPage shows each condition in `bizra status`, `bizra doctor` and on the Network
// page.
func TestFindings_AgreeInStatusDoctorAndPage(t *testing.T) {
	check.E2E(t)

	dir := t.TempDir()
	program.Build(t, dir, "bizra")
	observe := func(t *testing.T, f *facts) (observer, *httptest.Server) {
		f.status.Findings = status.Diagnose(f.status, time.Now())
		node := httptest.NewServer(f)
		t.Cleanup(node.Close)
		return observer{t, filepath.Join(dir, "bizra"), node.URL}, node
	}

	for _, c := range conditions() {
		t.Run(c.name, func(t *testing.T) {
			f := federatedFacts(c.node)
			c.change(f)
			o, _ := observe(t, f)
			checkAgreement(t, o, c, f.status)
		})
	}

	t.Run("the node is unreachable", func(t *testing.T) {
		o, node := observe(t, federatedFacts("a-1"))
		node.Close()

		for _, command := range []string{"status", "doctor", "log"} {
			if text, code := o.run(command); code != 1 || strings.Contains(text, headlineHealthy) {
				t.Errorf("%s exits with %d, want 1, and prints\n%s", command, code, text)
			}
		}
		if text := o.page("/network"); !strings.Contains(text, headlineNow) {
			t.Errorf("the page lacks %q:\n%s", headlineNow, text)
		}
	})

	t.Run("a node that is cut off does not know that there is nothing", func(t *testing.T) {
		none := regexp.MustCompile(`no calls yet|No calls yet|No agent has|No agents are|No pending approvals|attested all`)
		for _, isCutOff := range []bool{false, true} {
			f := federatedFacts("m")
			if isCutOff {
				f.status.Unconfirmed = timedOut
				f.readErr = errors.New(timedOut)
			}

			o, _ := observe(t, f)
			if text, code := o.run("log"); none.MatchString(text) == isCutOff || (code == 1) != isCutOff {
				t.Errorf("cut off: %v; log exits with %d, and prints\n%s", isCutOff, code, text)
			}
			for _, path := range []string{"/calls", "/approvals", "/agents", "/sessions", "/ledger"} {
				if text := o.page(path); none.MatchString(text) == isCutOff {
					t.Errorf("cut off: %v; %s says\n%s", isCutOff, path, text)
				}
			}
		}
	})
}

func checkAgreement(t *testing.T, o observer, c condition, s *wire.Status) {
	ofStatus, _ := o.run("status")
	ofDoctor, code := o.run("doctor")
	page := o.page("/network")

	if fails := c.headline == headlineNow || c.headline == headlineUnknown; fails != (code == 1) {
		t.Errorf("doctor exits with %d:\n%s", code, ofDoctor)
	}

	wanted := []string{c.headline, c.says}
	for _, found := range s.Findings {
		wanted = append(wanted, found.Text, found.Detail)
	}
	for view, text := range map[string]string{"status": ofStatus, "doctor": ofDoctor, "the page": page} {
		for _, want := range wanted {
			if !strings.Contains(text, want) {
				t.Errorf("%s lacks %q:\n%s", view, want, text)
			}
		}
		if c.headline != headlineHealthy && strings.Contains(text, headlineHealthy) || strings.Contains(text, "Make the key") {
			t.Errorf("%s misleads:\n%s", view, text)
		}
	}

	if !strings.Contains(ofStatus, c.signing) || !strings.Contains(page, c.signing) {
		t.Errorf("status or the page lacks %q:\n%s\n%s", c.signing, ofStatus, page)
	}
	if !s.IsCurrent() && strings.Contains(ofStatus, "all entries are attested") {
		t.Errorf("status claims what the node does not know:\n%s", ofStatus)
	}

	// Problems come before the nodes.
	problems, _, _ := strings.Cut(ofStatus, "\nNAME ")
	for _, found := range s.Findings {
		if line := fmt.Sprintf("\n%s: %s.", describe.Urgency(found.Severity), found.Text); !strings.Contains(problems, line) {
			t.Errorf("status does not begin with %q:\n%s", line, ofStatus)
		}
	}
}
