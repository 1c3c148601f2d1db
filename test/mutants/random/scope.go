package main

import (
	_ "embed"
	"strings"
)

// guarantee names the code behind a guarantee.
type guarantee struct {
	name  string
	files string // paths without ".go"
}

func guarantees() []guarantee {
	return []guarantee{
		{"signatures", `pci/verify fsm/checkpoint/note fsm/checkpoint/evidence fsm/certificate/cosignature
			fsm/certificate/report fsm/action_rules consensus/submit/verify consensus/follow/reader node/api/signer`},
		{"quorums", `fsm/checkpoint/quorum fsm/federation/decision fsm/federation/operators fsm/document_choice
			fsm/document_verify fsm/certificate/certificate fsm/certificate/client fsm/certificate/verified`},
		{"locks", `fsm/lock fsm/treehead fsm/attest fsm/attest_handover consensus/federation/amend/locks
			consensus/federation/attest/vote`},
		{"replay protection", `fsm/gate_replay pci/gates`},
		{"roles", `fsm/proof fsm/action_access fsm/action_join fsm/grant/grant node/access/role node/access/grants
			node/api/rights node/api/viewer`},
		{"approvals", `fsm/action_approval fsm/action_request fsm/gate_rules`},
		{"state sync", `fsm/snapshot_import fsm/snapshot_verification fsm/snapshot/import fsm/certificate/voucher
			consensus/follow/syncbounds consensus/follow/synctrust consensus/follow/mirror_verify
			consensus/federation/mirrorquery/vouch`},
		{"pruning", `fsm/prune node/retention/deletable node/retention/expire node/retention/journal
			storage/backup/archive`},
	}
}

// laterPackages are tested, in this order, if a mutant survives the tests of its own package.
const laterPackages = `fsm fsm/certificate fsm/snapshot fsm/federation consensus/federation/amend
	consensus/federation/attest consensus/federation/mirrorquery consensus/follow node/api node/retention
	storage/backup service/settings sdk/go/audit node`

//go:embed equivalent.txt
var equivalentText string

// equivalents returns the reasons in equivalent.txt, by the name of the mutant.
func equivalents() map[string]string {
	reasons := map[string]string{}
	var name string
	for line := range strings.Lines(equivalentText) {
		text := strings.TrimSpace(line)
		switch {
		case text == "" || text[0] == '#':
		case line[0] == '\t':
			reasons[name] += text + " "
		default:
			name = text
			reasons[name] = ""
		}
	}
	return reasons
}
