package repo

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"slices"
	"strings"
	"testing"
)

// deleters are the functions and methods that can delete a store, entries or attachments.
var deleters = []string{
	"RemoveAll", "RemoveStore", "removeStore", "Prune", "PruneBefore", "PruneAttachments", "TrimIndex", "TrimAttachments", "Purge",
}

// deletions has the number of uses of deleters in each file of a node, by the reason why they are allowed.
var deletions = map[string]map[string]int{
	"it deletes what journal.deletable allows": {
		"node/retention/prune.go": 4, "node/retention/aside.go": 1,
	},
	"it passes on a call from package retention, or to it": {
		"node/config.go": 1, "node/retention.go": 5, "consensus/follow/mirror_prune.go": 1,
		"consensus/region/attachments.go": 1, "node/nodetest/days.go": 2,
	},
	"an operator has ordered it": {
		"node/api/purge.go": 1, "node/backend.go": 1,
	},
	"it deletes a read replica's store and snapshots, which the recovered voter's state has taken over": {
		"node/recovery/generation.go": 2,
	},
	"it deletes the snapshots of a store that is set aside, and passes on an operator's order": {
		"node/setaside.go": 3,
	},
	"it deletes a copy or an import that the node has never followed": {
		"node/statesync.go": 1, "consensus/follow/sync.go": 1, "consensus/follow/syncstore.go": 2,
		"consensus/region/recover.go": 2, "consensus/region/snapshot.go": 3, "node/recovery/backup.go": 1,
		"node/recovery/calls.go": 1, "node/recovery/fsck.go": 2, "node/recovery/restore_snapshot.go": 3,
		"consensus/region/state_damage.go": 1, "node/recovery/restore.go": 1,
	},
	"it deletes a recovery's import; a working copy is set aside": {
		"node/recovery/mirrors.go": 3, "node/recovery/env.go": 1,
	},
	"it deletes a voter's old state, which Region.setAsideOldState has copied if the new one lacks entries": {
		"consensus/region/durable.go": 1,
	},
	"it deletes no ledger that was in use": {
		"node/api/listen.go": 1, "node/setup/dir.go": 2, "node/setup/kube/setup.go": 1,
		"node/nodetest/nodetest.go": 2,
	},
}

// unexplainedDeletions compares the uses of deleters in the folders node and consensus with a table.
func unexplainedDeletions(t *testing.T, root string, reasons map[string]map[string]int) (findings []string) {
	t.Helper()
	surplus := map[string]int{}
	for _, counts := range reasons {
		for file, count := range counts {
			surplus[file] -= count
		}
	}

	for _, file := range files(t, root, `^(node|consensus)/.*\.go$`) {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}

		parsed, err := parser.ParseFile(token.NewFileSet(), file, read(t, root, file), parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(parsed) {
			if use, ok := node.(*ast.SelectorExpr); ok && slices.Contains(deleters, use.Sel.Name) {
				surplus[file]++
			}
		}
	}

	for _, file := range slices.Sorted(maps.Keys(surplus)) {
		if surplus[file] != 0 {
			findings = append(findings, fmt.Sprintf("%s has %+d deletions: hand certified data to stores.setAside, "+
				"or give the reason in test/repo/deletions_test.go", file, surplus[file]))
		}
	}
	return findings
}

// One function decides every deletion of certified data: journal.deletable in node/retention.
func TestDeletions_GoThroughRetention(t *testing.T) {
	expectNone(t, unexplainedDeletions(t, repository, deletions))

	planted := plant(t, map[string]string{"node/new.go": "package node\nfunc f() { os.RemoveAll(mirror) }"})
	expect(t, unexplainedDeletions(t, planted, nil), "node/new.go has +1 deletions")
}
