package integration_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// TestAttachments_StayOffLedgerUntilErased: an entry does not contain an agent's attachments. They can be read until an
// operator erases them.
func TestAttachments_StayOffLedgerUntilErased(t *testing.T) {
	check.E2E(t)

	node, err := nodetest.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Stop()

	c, err := client.New(client.Config{URLs: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	key := pci.NewKeyFromSeed([32]byte{9})
	const about, input = "Writes to Ada Lovelace.", "ada@example.org"
	dirs := client.Directories{Dir: "/srv", Project: "/srv", Home: "/root"}
	s, err := c.OpenSession(t.Context(), "mail", client.Sender{Key: key, Directories: dirs})
	if err != nil {
		t.Fatal(err)
	}

	receipt, err := s.Do(t.Context(), client.Action{Tool: "read_mail", Input: map[string]any{"to": input}, Description: about},
		func(context.Context) error { return nil })
	if err != nil {
		t.Fatal(err)
	}

	bundle, err := c.Bundle(t.Context(), receipt.Digest, true)
	check.NoError(t, err)
	for _, text := range []string{input, about} {
		if strings.Contains(string(bundle), text) {
			t.Errorf("the entry contains the text %q: %s", text, bundle)
		}
	}
	if !strings.Contains(string(bundle), `"sha256"`) {
		t.Errorf("the entry contains no digest: %s", bundle)
	}

	attachmentTexts := func() (found []string) {
		list, err := c.Attachments(t.Context(), receipt.Digest, "")
		if err != nil {
			t.Fatal(err)
		}
		for _, one := range list {
			found = append(found, one.Text)
		}
		slices.Sort(found)
		return found
	}
	if got, want := attachmentTexts(), []string{about, `{"dir":"/srv","home":"/root","project":"/srv"}`, `{"to":"` + input + `"}`}; !slices.Equal(got, want) {
		t.Errorf("the region keeps %q, want %q", got, want)
	}

	erase, err := pci.FromGo(map[string]any{"agent_id": receipt.AgentID})
	if err != nil {
		t.Fatal(err)
	}

	proof, err := c.Complete(t.Context(), &client.Payload{Action: "attachment.erase", Data: erase, StateHash: new(string)}, client.Sender{
		Key: node.Operator,
	})
	if err != nil {
		t.Fatal(err)
	}
	check.NoError(t, must(c.Submit(t.Context(), proof.Submission())).Err())
	check.Eventually(t, check.Patience, "the region has erased the attachments", func() bool { return len(attachmentTexts()) == 0 })
}

func TestWorkingDirectories_AgreeWithGuard(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	for _, path := range []string{".git", "shop/.git", "shop/src", "notes"} {
		dir := filepath.Join(home, path)
		must(0, os.MkdirAll(dir, 0o700))
		t.Chdir(dir)

		want := client.Directories{Dir: dir, Project: disk.Project(dir, home), Home: home}
		if got := client.WorkingDirectories(); got != want {
			t.Errorf("in %s: got %+v, want %+v", path, got, want)
		}
	}
}
