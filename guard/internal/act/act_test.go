package act_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/internal/act"
)

func TestOperation_Severity(t *testing.T) {
	for harm, names := range map[act.Severity][]string{
		act.High: {
			"compute instances delete web", "rds delete-db-instance", "projects delete shop", "delete ns shop",
			"apps:destroy",
			"vm.destroy", "deleteProject", "project_delete", "drop-collection",
			"delete-cache-cluster", "backup delete-backup-vault", "pg:reset", "delete_all_messages", "destroy",
			"mute_all_monitors",
			"delete pvc/data", "delete svc,ingress", "uninstall", "delete_project_from_list",
		},
		act.Medium: {
			"delete_issue", "env rm A", "ec2 stop-instances", "projects add-iam-policy-binding", "ec2 run-instances",
			"delete pod a",
			"delete_email", "cancel_subscription", "add_collaborator", "mute_monitor",
		},
		act.Low: {
			"deploy", "rollout restart", "ecs update-service", "archive_page", "apps sync", "merge_pull_request",
		},
		act.None: {
			"", "web", "instances list", "get_deleted_items", "describe-instances", "create_issue",
			"cloudfront create-invalidation",
			"delete_label", "clear cache", "rds create-db-snapshot", "snapshot",
			"deploy_status", "run view", "list delete", "search delete_project", "branches create try-0042",
		},
	} {
		for _, n := range names {
			if o := act.Parse(strings.Fields(n)...); o.Severity() != harm {
				t.Errorf("%q does harm %d, want %d: %+v", n, o.Severity(), harm, o)
			}
		}
	}
}

func TestOperation_On(t *testing.T) {
	for thing, want := range map[string]act.Severity{
		"databases": act.High,
		"comments":  act.None,
		"issue":     act.Medium,
		"x":         act.High,
	} {
		if got := act.Parse("delete").WithNounFrom(thing).Severity(); got != want {
			t.Errorf("delete on %q does harm %d, want %d", thing, got, want)
		}
	}
	if o := act.Parse("get").WithNounFrom("database"); o.Severity() != act.None {
		t.Errorf("%+v does harm", o)
	}
}
