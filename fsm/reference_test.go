package fsm_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
)

// example is one block of the worked example, with the line above it.
type example struct{ caption, text string }

// TestWorkedExample recomputes every line of the worked example in docs/spec/protocol.md. It also pins the formats
// of the state version: it fails if a byte changes. UPDATE_DOCS=1 rewrites the blocks.
func TestWorkedExample(t *testing.T) {
	const path = "../docs/spec/protocol.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	doc := string(page)
	for _, e := range workedExample(t) {
		_, after, found := strings.Cut(doc, e.caption+"\n\n```\n")
		shown, _, ended := strings.Cut(after, "```\n")
		if !found || !ended {
			t.Fatalf("no block stands under %q", e.caption)
		}
		if shown == e.text {
			continue
		}
		if os.Getenv("UPDATE_DOCS") == "" {
			t.Errorf("under %q the document has\n%sand it should be\n%s", e.caption, shown, e.text)
		}
		doc = strings.Replace(doc, e.caption+"\n\n```\n"+shown, e.caption+"\n\n```\n"+e.text, 1)
	}

	if os.Getenv("UPDATE_DOCS") != "" {
		if err := os.WriteFile(path, []byte(doc), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func workedExample(t *testing.T) []example {
	r := fsmrig.NewAtVersion4(t, fsmtest.New(1, 3, fsmtest.Rules))
	a := r.RegisterAgent("alice")
	opened := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s1"), ""))
	r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s1", "active"), opened.Head))
	unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
	v := r.View()
	entries, err := v.Ledger().Entries(0, 4, 1<<20)
	if err != nil || len(entries) != 4 {
		t.Fatalf("%d entries: %v", len(entries), err)
	}

	steps, err := v.History("s1", 0, 10)
	if err != nil || len(steps) != 2 {
		t.Fatalf("%d nodes: %v", len(steps), err)
	}

	nodes := ""
	for _, s := range steps {
		nodes += fmt.Sprintf("%v\n", s.Hash)
	}

	return []example{
		{
			"Document digest and policy hash:",
			fmt.Sprintf("%x\n%s\n", r.Fed.Document.Digest(), r.Fed.Document.Constitution.PolicyHash()),
		},
		{"Entry 0:", string(entries[0]) + "\n"},
		{
			"Entry 1 registers the agent alice; entry 2 is her proof that opens the session s1:",
			string(entries[2]) + "\n",
		},
		{
			"The session's head after entry 2, which is the digest of that proof, and after entry 3 (a transition to active):",
			nodes,
		},
		{"The body of the checkpoint over these four entries:", string(unsigned.Body())},
	}
}

// TestProtocolReference_MatchesStatesAndActions compares the tables of docs/spec/protocol.md with the code.
func TestProtocolReference_MatchesStatesAndActions(t *testing.T) {
	doc, err := os.ReadFile("../docs/spec/protocol.md")
	if err != nil {
		t.Fatal(err)
	}

	for s := session.Init; s <= session.Terminated; s++ {
		var names []string
		for _, n := range s.Successors() {
			names = append(names, n.String())
		}

		row := fmt.Sprintf("| %v | %s |", s, strings.Join(names, ", "))
		if len(names) == 0 {
			row = fmt.Sprintf("| %v | nothing |", s)
		}
		if !strings.Contains(string(doc), row) {
			t.Errorf("no row %q", row)
		}
	}

	for _, a := range knownActions() {
		if !strings.Contains(string(doc), "| `"+a+"` |") {
			t.Errorf("action %s has no row in docs/spec/protocol.md", a)
		}
	}
}
