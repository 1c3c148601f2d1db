package ui_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// agentMemories gives the page one agent's memories, as `bizra ui` does.
type agentMemories struct {
	region *client.Client
	me     client.Sender
}

func (m agentMemories) Search(ctx context.Context, q wire.MemoryQuery) ([]wire.Memory, error) {
	return m.region.Recall(ctx, q, m.me.Key)
}

func (m agentMemories) History(ctx context.Context, id string) (*wire.MemoryHistory, error) {
	return m.region.Memory(ctx, id, m.me.Key)
}

func (m agentMemories) Forget(ctx context.Context, id string) error {
	return m.region.Forget(ctx, id, m.me)
}

type forgetDenied struct{ agentMemories }

func (forgetDenied) Forget(context.Context, string) error {
	return errors.New("another owner stored it")
}

func TestMemoryPage_WarnsIfSearchIsDegraded(t *testing.T) {
	check.E2E(t)

	list := wire.MemoryList{Degraded: "the endpoint failed"}
	s := newSiteWithResponses(t, sharedNode.URL, map[string]any{"/v1/memories/search": list})
	expectWords(t, s.post("/memory", "same-origin", "testing", http.StatusOK), "Search is degraded: the endpoint failed")
}

func TestMemoryPage(t *testing.T) {
	check.E2E(t)

	a := newSessionWriter(t)
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	m := agentMemories{a.region, client.Sender{Key: key, AgentID: "ada.writer", Mask: secret.Mask}}
	workstation := newSite(t, func(c *ui.Config) { c.Region, c.Memories = a.region, m })
	node := &site{t: t, url: a.node.URL}
	expectWords(t, workstation.get("/memory", http.StatusOK), "No memories yet", "bizra memory add")
	expectWords(t, node.get("/memory", http.StatusOK), "No memories yet", "once agents store them")
	remember := func(n client.Note) string {
		n.Scope = "project:shop"
		r, err := a.region.Remember(t.Context(), n, m.me)
		if err != nil {
			t.Fatal(err)
		}
		return r.ID
	}
	old := remember(client.Note{Text: "The tests need Postgres 16."})
	id := remember(client.Note{Text: "The tests need <b>Postgres 17.", Replaces: old, Sources: []string{old}})
	remember(client.Note{Text: "Releases are on Tuesdays."})

	for _, s := range []*site{workstation, node} {
		expectWords(t, s.get("/memory?text=testing", http.StatusOK), "Agents have stored 2 memories") // an address never has the words
		found := s.post("/memory", "same-origin", "testing", http.StatusOK)
		expectWords(t, found, "<b>Postgres 17")
		if strings.Contains(found, "<b>Postgres") || strings.Contains(found, "Postgres 16") {
			t.Errorf("the search shows a replaced memory, or does not escape a text:\n%s", found)
		}
		expectWords(t, s.get("/memory/"+id, http.StatusOK), "Author ada.writer", "Sources "+old[:12], "History, oldest first The tests need Postgres 16.")
		s.get("/memory/"+strings.Repeat("0", 64), http.StatusNotFound)
	}
	forget := "/memory/" + id + "/forget"
	node.post(forget, "same-origin", "", http.StatusNotFound)
	workstation.post(forget, "cross-site", "", http.StatusForbidden)
	workstation.get(forget, http.StatusNotFound)
	expectWords(t, node.get("/memory/"+id, http.StatusOK), "Postgres 17", "bizra memory forget "+id[:12])
	expectWords(t, workstation.get("/memory/"+id+"?step=forget", http.StatusOK), "and its earlier versions for everyone")
	other := newSite(t, func(c *ui.Config) { c.Region, c.Memories = a.region, forgetDenied{m} })
	expectWords(t, other.post(forget, "same-origin", "", http.StatusUnprocessableEntity), "Another owner stored it", "Postgres 17")
	workstation.post(forget, "same-origin", "", http.StatusSeeOther)
	for _, s := range []*site{workstation, node} {
		text := s.get("/memory/"+id, http.StatusOK)
		expectWords(t, text, "Forgotten", "The text has been erased")
		if strings.Contains(text, "Postgres") {
			t.Errorf("the page shows a forgotten memory:\n%s", text)
		}
	}

	for i := range 50 {
		remember(client.Note{Text: fmt.Sprint("fact ", i)})
	}
	for _, s := range []*site{workstation, node} {
		older := regexp.MustCompile(`/memory\?after=\d+`).FindString(s.get("/memory", http.StatusOK))
		expectWords(t, s.get(older, http.StatusOK), "Showing older memories", "Releases are on Tuesdays")
	}
}

type readReplicaMemories struct{ ui.Memories }

func (readReplicaMemories) Search(context.Context, wire.MemoryQuery) ([]wire.Memory, error) {
	return nil, &wire.Problem{Status: http.StatusServiceUnavailable, Type: wire.TypeNoAttachments}
}

func TestMemoryPage_SaysThatOnlyVotersHaveIt(t *testing.T) {
	check.E2E(t)

	s := newSite(t, func(c *ui.Config) { c.Memories = readReplicaMemories{} })
	expectWords(t, s.get("/memory", http.StatusNotFound), "available only on voters")
}
