package calllog

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMatch_ReadsPrunedCallFromArchive(t *testing.T) {
	check.E2E(t)
	ctx := t.Context()
	archive := filepath.Join(t.TempDir(), "archive")
	days := []int{256, 1, 1, 1, 1}
	configure := func(cfg *node.Config) { nodetest.WithRetention(2, archive)(cfg) }
	options := nodetest.Options{DaysAgo: len(days), Configure: configure}
	voter := must(nodetest.StartWith(ctx, options, fsmtest.ShortHistory))
	defer voter.Stop()
	region := must(client.New(client.Config{URLs: []string{voter.URL}}))
	defer region.Close()

	l := &Log{Home: must(homedir.Open(t.TempDir()))}
	text := []byte("make test")
	record := func(session string) *outcome.Receipt {
		agent := voter.Agent()
		open := agent.Sign("session.open", map[string]any{"region": "a", "session": session}, "")
		head := must(region.Submit(ctx, open.Canonical())).Head

		salted := l.Home.SaltedDigest(text)
		input := map[string]any{"digest": salted.Digest, "ref": salted.Ref}
		step := agent.Sign("session.transition", map[string]any{"session": session, "to": "active", "input": input}, head)
		return must(region.Submit(ctx, step.Canonical()))
	}

	old := record("old")
	for _, entries := range days {
		must(voter.PassDay(ctx, entries))
	}
	must(backup.Run(ctx, backup.Config{Source: region, Dir: backup.Dir(archive), Document: voter.Document}))
	must(voter.Prune(ctx))

	call := &wire.Call{Digest: old.Digest, Entry: old.Index}
	if !isPruned(ctx, region, call) {
		t.Fatal("the node has not pruned the call")
	}
	expect := func(what string, call *wire.Call, text []byte, want error) {
		t.Helper()
		if _, err := l.Match(ctx, region, call, text); !errors.Is(err, want) {
			t.Errorf("Match of %s: %v, want %v", what, err, want)
		}
	}

	expect("an archived call", call, text, nil)
	expect("another text", call, []byte("make clean"), settings.ErrDigest)
	other := &wire.Call{Digest: strings.Repeat("ab", 32), Entry: call.Entry}
	expect("a call whose entry has another proof", other, text, errPruned)

	archive = retention.NoArchive
	if err := errors.Join(voter.Down(), voter.Up(ctx)); err != nil {
		t.Fatal(err)
	}
	expect("a call that no archive has", call, text, errPruned)

	call.ResponseDigest = record("new").Digest
	must(region.Bundle(ctx, call.ResponseDigest, true))
	expect("its answer, which the node still has", call, text, nil)
}
