package api

import "testing"

// operationIDs has the operationId of each route. Generated clients name their functions after these, so an id must
// not change when the route's description does.
var operationIDs = map[string]string{
	"POST /v1/proofs":                 "submitProof",
	"GET /v1/proofs/{id}":             "getReceipt",
	"GET /v1/proofs/{id}/inclusion":   "getInclusion",
	"GET /v1/proofs/{id}/bundle":      "getBundle",
	"GET /v1/proofs/{id}/attachments": "getProofAttachments",

	"GET /v1/sessions":              "listSessions",
	"GET /v1/sessions/{id}":         "getSession",
	"GET /v1/sessions/{id}/history": "getSessionHistory",
	"GET /v1/sessions/{id}/trace":   "getSessionTrace",
	"GET /v1/sessions/{id}/bundle":  "getSessionBundle",
	"GET /v1/agents":                "listAgents",
	"GET /v1/agents/{id}":           "getAgent",
	"GET /v1/agents/{id}/approvals": "listAgentApprovals",
	"GET /v1/spending":              "listSpending",
	"GET /v1/patterns":              "listPatterns",
	"GET /v1/patterns/{id}":         "getPattern",

	"GET /v1/approvals":                   "listApprovalRequests",
	"GET /v1/agents/{id}/requests/{call}": "getApprovalRequest",

	"GET /v1/access":          "listGrants",
	"GET /v1/access/{id}":     "getGrant",
	"GET /v1/access-requests": "listAccessRequests",

	"GET /v1/calls":        "listCalls",
	"GET /v1/calls/agents": "listCallingAgents",
	"GET /v1/calls/counts": "countCalls",
	"GET /v1/calls/scores": "getAverageScores",
	"GET /v1/calls/models": "getModelUse",
	"GET /v1/calls/{id}":   "getCall",

	"POST /v1/memories/search": "searchMemories",
	"GET /v1/memories/{id}":    "getMemory",

	"GET /v1/market":               "getMarket",
	"GET /v1/market/holders":       "listHolders",
	"GET /v1/market/holders/{id}":  "getHolder",
	"GET /v1/market/licenses":      "listLicenses",
	"GET /v1/market/licenses/{id}": "getLicense",
	"GET /v1/market/epochs":        "listEpochs",

	"GET /v1/policy":                    "getPolicy",
	"GET /v1/federation":                "getFederation",
	"GET /v1/federation/status":         "getFederationStatus",
	"POST /v1/federation/adoptions":     "submitAdoption",
	"GET /v1/federation/adoptions/{id}": "getAdoption",
	"GET /v1/documents/{id}":            "getDocument",

	"GET /v1/entries":                   "listEntries",
	"GET /v1/entries/counts":            "countEntries",
	"GET /v1/entries/sessions":          "listActiveSessions",
	"GET /v1/entries/{id}":              "getEntry",
	"GET /v1/certificates":              "listCertificates",
	"GET /v1/attachments":               "listAttachments",
	"GET /v1/attachments/count":         "countAttachments",
	"GET /v1/attachments/entries":       "listConversationEntries",
	"GET /v1/agents/{id}/limits":        "listAgentLimits",
	"GET /v1/erasures":                  "listErasures",
	"POST /v1/audits/{source}/{result}": "reportAudit",
	"POST /v1/disk-checks/{id}":         "checkDisk",
	"POST /v1/backups":                  "reportBackup",
	"GET /checkpoint":                   "getCheckpoint",
	"GET /tile/{path}":                  "getHashTile",
	"GET /tile/entries/{path}":          "getEntryTile",
	"GET /v1/snapshots":                 "listSnapshots",
	"GET /v1/snapshots/{id}":            "getSnapshotPart",

	"GET /v1/tree":                  "getTree",
	"GET /v1/tree/{child}/{region}": "getChildAnchor",

	"GET /v1/events":            "streamEvents",
	"GET /v1/status":            "getStatus",
	"GET /v1/peers":             "listPeers",
	"GET /v1/network":           "getNetwork",
	"GET /v1/evidence/{id}":     "getEvidence",
	"GET /v1/reachability":      "getReachability",
	"DELETE /v1/set-aside/{id}": "deleteSetAside",
	"GET /healthz":              "checkHealth",
	"GET /readyz":               "checkReadiness",
	"GET /metrics":              "getMetrics",
	"GET /openapi.json":         "getOpenAPI",
}

// nameOperations adds the operationId to each operation of openapi.json. The test fails unless every route has an id
// of its own, and every id has a route.
func nameOperations(t *testing.T, operations map[string]object) {
	t.Helper()
	routeOf := map[string]string{}
	for route, operation := range operations {
		name, isNamed := operationIDs[route]
		if !isNamed {
			t.Errorf("%s has no operationId: add one to operationIDs", route)
			continue
		}
		if other, isTaken := routeOf[name]; isTaken {
			t.Errorf("%s and %s have the same operationId %s", route, other, name)
		}

		routeOf[name] = route
		operation["operationId"] = name
	}

	for route := range operationIDs {
		if operations[route] == nil {
			t.Errorf("operationIDs has %s, which is no route", route)
		}
	}
}
