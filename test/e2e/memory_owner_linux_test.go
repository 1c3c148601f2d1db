package e2e

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// TestMemory_WorkstationHasOneOwner uses agents that `bizra up` registers, agents that register themselves, and one
// that the user registers for another owner.
func TestMemory_WorkstationHasOneOwner(t *testing.T) {
	t.Parallel()
	u := upWithApprover(t)
	u.wantAttended()
	agents := []string{"claude-code", "gemini", "copilot", "codex"}
	authors := append([]string{"person", "script", "job"}, agents...)

	script := client.Sender{AgentID: "script", Key: fsmtest.Key("script"), Mask: secret.Mask}
	job := client.Sender{AgentID: "job", Key: fsmtest.Key("job"), Mask: secret.Mask}
	keyFile := filepath.Join(u.home, "job.key")
	if err := fsmtest.Key("job").Save(keyFile); err != nil {
		t.Fatal(err)
	}
	u.runWithPassphrase("access", "register", "job="+keyFile, "--owner", "batch",
		"--operator-key", filepath.Join(u.home, ".bizra", "approver.key"))

	region := u.client()
	u.mustRun("memory", "add", "A fact from person.")
	for _, sender := range []client.Sender{script, job} {
		note := client.Note{Scope: "person", Text: "A fact from " + sender.AgentID + "."}
		if _, err := region.Remember(t.Context(), note, sender); err != nil {
			t.Fatal(err)
		}
	}
	for _, agent := range agents {
		u.callMemoryTool(agent, "remember", map[string]any{"text": "A fact from " + agent + "."})
	}

	// expectFacts checks that every reader finds the facts of these authors, and no others.
	expectFacts := func(want ...string) {
		t.Helper()
		found := map[string]string{"search": u.mustRun("memory", "search", "fact"), "export": u.mustRun("memory", "export")}
		for _, agent := range agents {
			found[agent] = u.callMemoryTool(agent, "recall", map[string]any{"query": "fact"})
		}
		for _, sender := range []client.Sender{script, job} {
			memories, err := region.Recall(t.Context(), wire.MemoryQuery{Query: "fact"}, sender.Key)
			if err != nil {
				t.Fatal(err)
			}
			encoded, _ := json.Marshal(memories)
			found[sender.AgentID] = string(encoded)
		}

		for reader, output := range found {
			for _, author := range authors {
				if got := strings.Contains(output, "A fact from "+author); got != slices.Contains(want, author) {
					t.Errorf("%s finds the fact from %s: %t, want %t", reader, author, got, !got)
				}
			}
		}
	}
	idOf := func(author string) string { return u.mustRun("memory", "search", "A fact from "+author+".")[:12] }
	expectFacts(authors...)

	u.mustRun("memory", "forget", idOf("claude-code"), "--yes")
	u.callMemoryTool("gemini", "forget", map[string]any{"id": idOf("codex")})
	correction := map[string]any{"text": "A fact from person, corrected.", "replaces": idOf("person")}
	u.callMemoryTool("claude-code", "remember", correction)
	expectFacts("person", "script", "job", "gemini", "copilot")

	u.mustRun("memory", "forget", "--all", "--yes")
	expectFacts()
}
