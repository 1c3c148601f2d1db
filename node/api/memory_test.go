package api_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	grants "github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/memoryindex"
	"github.com/bizra/bizra/test/kit/testregion"
)

// memoryFixture is a voter with a real attachment store and a real index, and the registered agents alice, bob and
// rita.
type memoryFixture struct {
	t           testing.TB
	region      *testregion.Region
	attachments *attachmentstore.Store
	follower    *memoryindex.Follower
	stall       func() // called in each step of the follower, if set
	operator    *fsmtest.Sender
	agents      map[string]*fsmtest.Sender
}

func (m *memoryFixture) View() (*fsm.View, error) { return m.region.Machine.View() }
func (m *memoryFixture) Changed() <-chan struct{} { return nil }

func (m *memoryFixture) Erasures(from int64) ([]entry.Erasure, error) {
	return m.region.Machine.Erasures(from)
}

func (m *memoryFixture) AttachmentsArrived() int64 {
	if m.stall != nil {
		m.stall()
	}
	return m.attachments.TakeLowestArrived()
}

func (m *memoryFixture) AttachmentsFrom(first, last, bytesMax int64) ([]attachmentstore.Record, int64, error) {
	return m.attachments.ReadRange(first, last, bytesMax)
}

func newMemoryFixture(t testing.TB) *memoryFixture {
	t.Helper()
	texts, err := attachmentstore.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	m := &memoryFixture{t: t, region: testregion.New(t, fed, "a"), attachments: texts, agents: map[string]*fsmtest.Sender{}}
	m.operator = fed.Operator("a", m.region.Now)
	for _, name := range []string{"alice", "bob", "rita"} {
		m.agents[name] = fed.Agent(name, m.region.Now)
		m.region.Accept(m.operator.Register("a", m.agents[name]))
		m.setTeams(name, "shop")
	}

	m.follower = memoryindex.NewFollower(filepath.Join(t.TempDir(), "memory.db"), memoryindex.Options{Log: slog.New(slog.DiscardHandler)}, m, func() memoryindex.Attachments {
		return m
	})
	t.Cleanup(func() {
		ended, end := context.WithCancel(context.Background())
		end()
		m.follower.Run(ended) // closes the index
		_ = texts.Close()
	})

	return m
}

// storeWithoutAttachment records a memory's proof. Its attachment arrives only when the caller calls send.
func (m *memoryFixture) storeWithoutAttachment(agent, scope, text, replaces string, until ...int64) (id string, send func()) {
	m.t.Helper()
	beside := attachment.Attachment{Text: text}
	digest, _ := beside.Digest()
	data := map[string]any{"region": "a", "scope": scope, "text": digest.Fields()}
	if replaces != "" {
		data["replaces"] = replaces
	}
	if until != nil {
		data["until"] = until[0]
	}

	e := m.agents[agent].Sign("memory.store", data, "")
	index := m.region.Accept(e).Index
	return fmt.Sprintf("%x", e.Digest()), func() {
		if _, err := m.attachments.Append(attachmentstore.AppendRecord(nil, &attachmentstore.Record{Entry: index, Agent: agent, Attachment: beside})); err != nil {
			m.t.Fatal(err)
		}
	}
}

func (m *memoryFixture) store(agent, scope, text, replaces string) string {
	m.t.Helper()
	id, send := m.storeWithoutAttachment(agent, scope, text, replaces)
	send()
	return id
}

func (m *memoryFixture) newServer(cfg api.Config) *server {
	cfg.Memories = m.follower
	s, _ := newServer(m.t, &fakeBackend{region: m.region}, cfg)
	return s
}

// These entries do not name the agents that they revoke.
func TestMemories_HiddenAfterAuthorIsRevoked(t *testing.T) {
	m := newMemoryFixture(t)
	m.store("bob", "team:shop", "bobs", "")
	m.store("rita", "team:shop", "ritas", "")
	s := m.newServer(api.Config{Open: true, OriginLine: fed.Document.Name + "/a"})
	recalled := func() string { return visitor{}.recallMemories(s, `{}`) }
	if got := recalled(); got != "ritas bobs" {
		t.Fatalf("at first, a search finds %q, want both memories", got)
	}

	// The id is in use again before the index sees its revocation.
	successor := fed.Agent("rita", m.region.Now)
	successor.Key = fsmtest.Key("another")
	revocation := grants.RevokeData(fed.Document, "a", grants.Ref{Name: "rita", Key: m.agents["rita"].Key.Public()})
	m.region.Accept(m.operator.Sign("access.revoke", revocation, ""))
	m.region.Accept(m.operator.Register("a", successor))
	if got := recalled(); got != "bobs" {
		t.Errorf("after rita's grant was revoked, a search finds %q, want bobs", got)
	}

	// The region has made no choice for this operator, so its grants are revoked.
	m.region.Adopt(func(d *federation.Document) { d.Regions[0].Operators[0] = fsmtest.Key("heir").Public() })
	if got := recalled(); got != "" {
		t.Errorf("after the operator's grants were revoked, a search finds %q, want nothing", got)
	}
}

func TestMemories_DeniedToApproverKey(t *testing.T) {
	m := newMemoryFixture(t)
	id := m.store("alice", "person", "secret", "")
	approver := fed.Agent("approver", m.region.Now)
	m.region.Accept(m.operator.Sign("agent.register", map[string]any{
		"region": "a", "agent_id": "approver", "agent_type": "PAT", "owner": "owner-of-alice", "approver": true,
		"public_key": hexOf(approver.Key.Public()),
	}, ""))

	cfg, _ := configWithTokens()
	s := m.newServer(cfg)
	for name, want := range map[string]int{"alice": http.StatusOK, "approver": http.StatusForbidden} {
		who := visitor{token: keyToken(fsmtest.Key("agent-" + name))}
		if got := who.send(s, http.MethodGet, "/v1/memories/"+id, "").Code; got != want {
			t.Errorf("the key of %s asks for the owner's memory and gets %d, want %d", name, got, want)
		}
	}
}

func TestMemories_LimitedToOwnerAndTeams(t *testing.T) {
	m := newMemoryFixture(t)
	old := m.store("alice", "person", "old", "")
	m.store("alice", "person", "alices", old)
	m.store("bob", "person", "bobs", "")
	m.store("bob", "team:shop", "shared", "")
	hidden := m.store("rita", "team:shop", "ritas", "")
	m.region.Accept(m.operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "rita"}, ""))
	cfg, secrets := configWithTokens()
	roles := m.newServer(cfg)
	open := m.newServer(api.Config{Open: true, OriginLine: cfg.OriginLine})
	plain := m.newServer(api.Config{OriginLine: cfg.OriginLine})
	alice := fsmtest.Key("agent-alice")
	bob := fsmtest.Key("agent-bob")
	rita := fsmtest.Key("agent-rita")
	reader, operator := visitor{token: secrets[auth.Reader]}, visitor{token: keyToken(fed.Operators["a"])}
	scopes := func(n int) string { return `{"scopes":["team:*"` + strings.Repeat(`,"project:x"`, n-1) + `]}` }
	for i, c := range []struct {
		at          *server
		who         visitor
		query, want string
	}{
		{roles, reader, `{}`, "shared bobs alices"},
		{roles, reader, "/" + hidden, "ritas"},
		{roles, visitor{token: keyToken(alice)}, `{}`, "shared alices"},
		{roles, visitor{peer: alice}, `{"scopes":["person"]}`, "alices"},
		{roles, visitor{peer: alice, token: keyToken(bob)}, `{}`, "shared bobs"},
		{roles, visitor{peer: alice}, `{"scopes":["person owner-of-bob"]}`, "400"},
		{roles, visitor{peer: alice}, "/" + old[:8], "old alices"},
		{roles, visitor{peer: bob}, "/" + old, "404"},
		{roles, visitor{peer: bob}, "/" + hidden, "404"},
		{roles, visitor{peer: rita}, `{}`, "401"},
		{roles, visitor{token: secrets[auth.Agent]}, `{}`, "403"},
		{roles, operator, `{}`, "403"},
		{plain, operator, `{}`, "403"},
		{roles, visitor{peer: loginKey(auth.Reader)}, `{}`, "shared bobs alices"},
		{roles, visitor{peer: loginKey(auth.Reader), token: keyToken(bob)}, `{}`, "shared bobs"},
		{open, operator, `{}`, "shared bobs alices"},
		{plain, visitor{}, `{}`, "401"},
		{open, visitor{}, `{}`, "shared bobs alices"},
		{open, visitor{token: keyToken(bob)}, `{}`, "shared bobs"},
		{open, visitor{token: keyToken(rita)}, `{}`, "403"},
		{open, visitor{token: "expired"}, `{}`, "403"},
		{open, visitor{}, scopes(32), "shared"},
		{open, visitor{}, scopes(33), "400"},
		{open, visitor{}, `{"limit":100,"query":"alice` + strings.Repeat(" ", memoryindex.QueryBytesMax-5) + `"}`, "alices"},
		{open, visitor{}, `{"query":"` + strings.Repeat("x", memoryindex.QueryBytesMax+1) + `"}`, "400"},
		{open, visitor{}, `{"limit":101}`, "400"},
		{open, visitor{}, `{"after":-1}`, "400"},
		{open, visitor{}, `{"query":"bobs","after":1}`, "409"},
		{roles, visitor{peer: alice}, `{"owned":true}`, "alices old"},
		{roles, visitor{peer: bob}, `{"owned":true,"scopes":["team:*"]}`, "shared"},
		{roles, visitor{peer: bob}, `{"owned":true,"query":"shared"}`, "400"},
		{roles, reader, `{"owned":true}`, "ritas shared bobs alices old"},
	} {
		if got := c.who.recallMemories(c.at, c.query); got != c.want {
			t.Errorf("case %d: %.60s gives %q, want %q", i, c.query, got, c.want)
		}
	}

	shared := m.store("bob", "team:shop", "later", "")
	m.setTeams("alice", "finance")
	for query, want := range map[string]string{`{}`: "alices", `{"scopes":["team:shop"]}`: "", "/" + shared: "404"} {
		if got := (visitor{peer: alice}).recallMemories(roles, query); got != want {
			t.Errorf("after alice left the team, %s gives %q, want %q", query, got, want)
		}
	}
}

// After `bizra up`, an SDK client has a new key, which only its first proof registers.
func TestMemoryReader_TreatsANewKeyAsSelfRegistered(t *testing.T) {
	m := newMemoryFixture(t)
	alices := m.store("alice", "person", "alices", "")
	m.store("bob", "team:shop", "bobs", "")
	m.region.Accept(m.operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "rita"}, ""))

	cfg, _ := configWithTokens()
	roles := m.newServer(cfg)
	open := m.newServer(api.Config{Open: true, OriginLine: cfg.OriginLine})
	newcomer := visitor{token: keyToken(fsmtest.Key("newcomer"))}
	if got := newcomer.recallMemories(open, `{}`); got != "403" {
		t.Errorf("with closed registration, a new key gets %q, want 403", got)
	}

	m.region.Adopt(fsmtest.OpenRegistration)
	if got := newcomer.recallMemories(open, `{}`); got != "" {
		t.Errorf("before any self-registered agent stored a memory, a new key gets %q, want an empty list", got)
	}

	m.agents["self"] = m.region.Fed.Agent("self", m.region.Now)
	shared := m.store("self", "person", "shared", "")
	for name, c := range map[string]struct {
		at          *server
		who         visitor
		query, want string
	}{
		"list":             {open, newcomer, `{}`, "shared"},
		"search":           {open, newcomer, `{"query":"shared"}`, "shared"},
		"owned":            {open, newcomer, `{"owned":true}`, "shared"},
		"history":          {open, newcomer, "/" + shared, "shared"},
		"another's memory": {open, newcomer, "/" + alices, "404"},
		"a team":           {open, newcomer, `{"scopes":["team:shop"]}`, ""},
		"no reader":        {roles, newcomer, `{}`, "403"},
		"revoked key":      {open, visitor{token: keyToken(fsmtest.Key("agent-rita"))}, `{}`, "403"},
	} {
		if got := c.who.recallMemories(c.at, c.query); got != c.want {
			t.Errorf("%s: %s gives %q, want %q", name, c.query, got, c.want)
		}
	}
}

func TestMemories_OwnerListsUnreadableWithoutText(t *testing.T) {
	m := newMemoryFixture(t)
	id := m.store("alice", "team:shop", "of a team that the caller is not in", "")

	list, err := m.follower.Search(t.Context(), 0, &registry.Agent{Owner: "owner-of-alice"}, wire.MemoryQuery{Owned: true})
	if got := list.Memories; err != nil || len(got) != 1 || got[0].ID != id || got[0].Text != "" {
		t.Errorf("the owner lists %+v (%v), want %s without its text", got, err, id)
	}
}

func TestMemories_OwnerListsThoseOfRevokedAgent(t *testing.T) {
	m := newMemoryFixture(t)
	m.store("rita", "person", "old laptop", "")
	m.region.Accept(m.operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "rita"}, ""))
	owner := &registry.Agent{Owner: "owner-of-rita"}

	list, err := m.follower.Search(t.Context(), 0, owner, wire.MemoryQuery{Owned: true})
	if got := list.Memories; err != nil || len(got) != 1 || got[0].Text != "old laptop" || !got[0].Revoked {
		t.Errorf("the owner lists %+v (%v), want the memory with its text, marked as revoked", got, err)
	}

	list, err = m.follower.Search(t.Context(), 0, owner, wire.MemoryQuery{})
	if err != nil || len(list.Memories) != 0 {
		t.Errorf("a search finds %+v (%v), want nothing", list, err)
	}
}

func TestMemories_SelfRegisteredAgentHasNoOwnerScope(t *testing.T) {
	m := newMemoryFixture(t)
	m.store("alice", "person", "alices", "")
	for self, want := range map[bool]int{false: 1, true: 0} {
		found, err := m.follower.Search(t.Context(), 0, &registry.Agent{Owner: "owner-of-alice", SelfRegistered: self}, wire.MemoryQuery{})
		if err != nil || len(found.Memories) != want {
			t.Errorf("self-registered %v: the agent finds %+v (%v), want %d", self, found, err, want)
		}
	}
}

func TestMemories_NoRouteLeaksToOtherOwner(t *testing.T) {
	m := newMemoryFixture(t)
	id := m.store("alice", "person", marker, "")
	cfg, secrets := configWithTokens()
	s := m.newServer(cfg)
	if !hasMarker(visitor{token: secrets[auth.Reader]}.send(s, http.MethodGet, "/v1/memories/"+id, "")) {
		t.Fatal("a reader does not get the memory")
	}

	for _, target := range allRequestTargets(id, "4", "alice") {
		if hasMarker(visitor{peer: fsmtest.Key("agent-bob")}.send(s, http.MethodGet, target, "")) {
			t.Errorf("%s shows the memory to an agent of another owner", target)
		}
	}
}

func TestMemories_LateAndErasedAttachments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryFixture(t)
		expect := func(when, want string) {
			t.Helper()
			found, err := m.follower.Search(t.Context(), 0, nil, wire.MemoryQuery{})
			got := ""
			for _, one := range found.Memories {
				got += one.Text + " "
			}
			if err != nil || strings.TrimSpace(got) != want {
				t.Errorf("%s, the memories are %q (%v), want %q", when, got, err, want)
			}
		}

		erase := func(field string, value any) {
			m.region.Accept(m.operator.Sign("attachment.erase", map[string]any{"region": "a", field: value}, ""))
		}
		_, sendNew := m.storeWithoutAttachment("alice", "person", "new", m.store("alice", "person", "old", ""))
		_, sendErased := m.storeWithoutAttachment("rita", "person", "erased", "")
		m.store("bob", "person", "bobs", "")
		expect("while attachments are missing", "bobs old")
		erase("agent_id", "rita")
		sendNew()
		sendErased()
		expect("after they arrived", "bobs new")
		erase("attachments", []any{fmt.Sprintf("%x", (&attachment.Attachment{Text: "bobs"}).Sum())})
		expect("after attachment.erase", "new")
	})
}

func TestMemories_MissingAttachmentDoesNotBlockRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryFixture(t)
		began := time.Now()
		m.storeWithoutAttachment("alice", "person", "never sent", "")

		_, err := m.follower.Search(t.Context(), 0, nil, wire.MemoryQuery{})
		if took := time.Since(began); err != nil || took > 0 {
			t.Errorf("the read took %v (%v), want no wait", took, err)
		}
	})
}

func TestMemories_LatestExpiryIsEncodable(t *testing.T) {
	m := newMemoryFixture(t)
	m.store("alice", "team:shop", "honest", "")
	id, send := m.storeWithoutAttachment("bob", "team:shop", "hostile", "", 253_402_300_799_999) // the region takes no later time
	send()
	s, alice := m.newServer(api.Config{}), visitor{peer: fsmtest.Key("agent-alice")}
	if got := alice.recallMemories(s, `{}`) + ", " + alice.recallMemories(s, "/"+id); got != "hostile honest, hostile" {
		t.Errorf("beside a memory that expires in the year 9999, a search and a history give %q", got)
	}
}

// TestMemories_LimitConcurrentReads floods a node with reads that wait for a stalled index.
func TestMemories_LimitConcurrentReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perOwner, requests = 32, 100
		m := newMemoryFixture(t)
		s := m.newServer(api.Config{RequestsMax: requests})
		flood := func(agent string, want int64) {
			t.Helper()
			var refused atomic.Int64
			for range requests {
				go func() {
					if (visitor{peer: fsmtest.Key("agent-" + agent)}).recallMemories(s, `{}`) == "429" {
						refused.Add(1)
					}
				}()
				synctest.Wait()
			}

			if got := requests - refused.Load(); got != want {
				t.Errorf("%d reads of %s wait, want %d", got, agent, want)
			}
		}

		m.store("alice", "person", "alices", "")
		alice := visitor{peer: fsmtest.Key("agent-alice")}
		resume := make(chan struct{})
		m.stall = func() { <-resume }
		flood("bob", perOwner)

		// A search of another owner is still admitted, and takes one slot.
		found := make(chan string, 1)
		go func() { found <- alice.recallMemories(s, `{}`) }()
		synctest.Wait()

		flood("rita", requests/2-perOwner-1)
		if w := alice.send(s, http.MethodGet, "/v1/agents/alice", ""); w.Code != http.StatusOK {
			t.Errorf("during the floods, another request gets the status %d", w.Code)
		}

		close(resume)
		if got := <-found; got != "alices" {
			t.Errorf("during the flood of another owner, a search gives %q", got)
		}

		<-time.After(time.Minute)
		if got := (visitor{peer: fsmtest.Key("agent-bob")}).recallMemories(s, `{}`); got != "" {
			t.Errorf("after the floods, a search gives %q", got)
		}
	})
}

// FuzzMemoryQuery checks that no query shows the memory of another owner.
func FuzzMemoryQuery(f *testing.F) {
	for _, seed := range []string{
		`{}`, `null`, `{"query":"` + marker + `","scopes":["person","team:*"],"limit":1}`, `{"limit":-1}`,
		`{"owner":"owner-of-alice"}`, `{"owned":true,"after":99}`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, query string) {
		m := newMemoryFixture(t)
		m.store("alice", "person", marker, "")
		if got := (visitor{peer: fsmtest.Key("agent-bob")}).recallMemories(m.newServer(api.Config{}), " "+query); !slices.Contains([]string{"", "400", "409", "413"}, got) {
			t.Errorf("the response is %q", got)
		}
	})
}

func TestMemories_LaggingIndexHidesRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryFixture(t)
		s := m.newServer(api.Config{})
		alice := visitor{peer: fsmtest.Key("agent-alice")}
		m.store("alice", "person", "kept", "")
		forgotten := m.store("alice", "person", "forgotten", "")
		m.store("bob", "team:shop", "erased", "")
		m.store("rita", "team:shop", "revoked", "")
		if got := alice.recallMemories(s, `{}`); got != "revoked erased forgotten kept" {
			t.Fatalf("a current index gives %q", got)
		}

		// The follower gets stuck in its turn, before four entries.
		m.region.Accept(m.agents["alice"].Sign("memory.forget", map[string]any{"region": "a", "memory": forgotten}, ""))
		m.region.Accept(m.operator.Sign("attachment.erase", map[string]any{"region": "a", "agent_id": "bob"}, ""))
		m.region.Accept(m.operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "rita"}, ""))
		m.store("alice", "person", "new", "")
		resume := make(chan struct{})
		m.stall = func() { <-resume }
		go m.follower.Get(t.Context(), 0, nil, forgotten)
		synctest.Wait()

		if got := alice.recallMemories(s, `{}`); got != "kept" {
			t.Errorf("an index that is behind gives %q, want only the memory that was kept", got)
		}
		w := alice.send(s, http.MethodPost, "/v1/memories/search", `{}`, "Content-Type", wire.MediaJSON)
		if w.Header().Get(wire.HeaderIndexBehind) != "4" || !strings.Contains(w.Body.String(), `"entries":4,`) {
			t.Errorf("the response is %v, %s; want 4 missing entries", w.Header(), w.Body)
		}

		close(resume)
		synctest.Wait()
		if got := alice.recallMemories(s, `{}`); got != "new kept" {
			t.Errorf("after catching up, the index gives %q", got)
		}
	})
}

func (m *memoryFixture) setTeams(agent string, teams ...any) {
	m.region.Accept(m.operator.Sign("agent.teams", map[string]any{"region": "a", "agent_id": agent, "teams": teams}, ""))
}
