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
		{"signatures", `pci/verify protocol/checkpoint/note protocol/checkpoint/evidence
			protocol/certificate/cosignature protocol/certificate/report protocol/entry/rules fsm/action_rules
			consensus/submit/verify consensus/follow/reader node/api/signer`},
		{"quorums", `protocol/checkpoint/quorum protocol/federation/decision protocol/federation/operators
			fsm/documents/choice fsm/documents/step fsm/documents/report
			protocol/entry/adoption protocol/certificate/certificate protocol/certificate/client
			protocol/certificate/verified`},
		{"locks", `fsm/attestation/lock fsm/attestation/vote fsm/attestation/evidence fsm/attestation/confirm
			fsm/attestation/handover fsm/attestation/certificate fsm/attestation/check fsm/checkpoint_certificates
			fsm/treehead protocol/checkpoint/treehead consensus/amend/locks
			consensus/attest/vote`},
		{"replay protection", `fsm/gate_replay pci/gates`},
		{"roles", `fsm/proof fsm/registry/sender fsm/registry/access fsm/registry/join
			protocol/grant/grant node/internal/auth/role node/internal/auth/grants
			node/internal/auth/principal node/internal/auth/resolver node/api/rights node/api/viewer`},
		{"approvals", `fsm/approvals/approval fsm/approvals/approver fsm/approvals/decide fsm/approvals/request
			fsm/approvals/spend fsm/toolcall/rules`},
		{"state sync", `fsm/snapshot_import fsm/snapshot_verification fsm/snapshot/import protocol/certificate/voucher
			consensus/follow/syncbounds consensus/follow/synctrust consensus/follow/mirror_verify
			consensus/mirrorquery/vouch`},
		{"pruning", `fsm/prune node/retention/deletable node/retention/expire node/retention/journal
			storage/backup/archive`},
	}
}

// laterPackages are tested, in this order, if a mutant survives the tests of its own package.
const laterPackages = `fsm fsm/registry fsm/approvals fsm/documents fsm/attestation fsm/accounting fsm/children
	fsm/toolcall fsm/memories fsm/computemarket fsm/patterns
	protocol/certificate fsm/snapshot protocol/federation consensus/amend
	consensus/attest consensus/mirrorquery consensus/follow node/api node/retention
	storage/backup agent/settings sdk/go/audit node node/integration storage/integration`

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
