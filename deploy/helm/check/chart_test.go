// Package check renders the Helm chart and decodes the result strictly into the types of Kubernetes and the Prometheus
// Operator. It also loads the file for Docker Compose.
package check

import (
	"slices"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"gopkg.in/yaml.v3"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
)

// everything has a value for each setting of the chart.
const everything = `
region: us
voters: 1
joinSecret: join
maintenance: acme-0
announce: [/dns4/$(POD_NAME).example.org/tcp/4420]
tlsSecret: tls
image: {tag: 1.2.3}
imagePullSecrets: [{name: registry}]
settings: {min-free: 100, witness: [a, b]}
storage: {size: 1Ti, className: fast}
nodeSelector: {disk: fast}
tolerations: [{key: x, operator: Exists}]
networkPolicy: {clients: [{namespaceSelector: {matchLabels: {a: b}}}]}
serviceMonitor: {enabled: true, labels: {release: prometheus}}
prometheusRule: {enabled: true, labels: {release: prometheus}}
accessSecret: access
audit: {hour: 4, storage: {size: 1Ti, className: fast}}
readReplicas: {count: 2, max: 3, cpu: 50}
lake: {enabled: true, storage: {size: 1Ti, className: fast}, envSecret: s3, options: {a.b: c}, serviceAccountName: lake}
`

// renderFiles returns the chart's templates, filled with values.
func renderFiles(t *testing.T, values string) (map[string]string, error) {
	t.Helper()
	chart, err := loader.Load("../bizra")
	if err != nil {
		t.Fatal(err)
	}

	var changed map[string]any
	if err := yaml.Unmarshal([]byte(values), &changed); err != nil {
		t.Fatal(err)
	}

	all, err := chartutil.ToRenderValues(chart, changed, chartutil.ReleaseOptions{Name: "acme", Namespace: "agents"}, chartutil.DefaultCapabilities)
	if err != nil {
		t.Fatal(err)
	}
	return engine.Engine{Strict: true}.Render(chart, all)
}

// render returns the objects that the chart creates, by kind and name.
func render(t *testing.T, values string) map[string]runtime.Object {
	t.Helper()
	files, err := renderFiles(t, values)
	if err != nil {
		t.Fatal(err)
	}

	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		appsv1.AddToScheme, corev1.AddToScheme, autoscalingv2.AddToScheme, monitoringv1.AddToScheme,
		networkingv1.AddToScheme, policyv1.AddToScheme, batchv1.AddToScheme, rbacv1.AddToScheme,
	} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}

	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	objects := map[string]runtime.Object{}
	delete(files, "bizra/templates/NOTES.txt")
	for name, text := range files {
		for part := range strings.SplitSeq(text, "\n---\n") {
			var about struct {
				Kind     string
				Metadata struct{ Name string }
			}
			if err := yaml.Unmarshal([]byte(part), &about); err != nil {
				t.Fatalf("%s is not YAML: %v\n%s", name, err, part)
			}
			if about.Kind == "" {
				continue // notes or comments
			}

			key := about.Kind + " " + about.Metadata.Name
			if _, twice := objects[key]; twice {
				t.Errorf("there are two of %s", key)
			}
			if objects[key], _, err = decoder.Decode([]byte(part), nil, nil); err != nil {
				t.Errorf("%s: %s is no valid object: %v\n%s", name, key, err, part)
			}
		}
	}

	return objects
}

func TestChart_RendersExpectedObjects(t *testing.T) {
	for name, c := range map[string]struct {
		values string
		want   []string
	}{
		"defaults": {
			"",
			[]string{
				"StatefulSet acme", "Service acme-nodes", "Service acme", "PodDisruptionBudget acme",
				"NetworkPolicy acme", "ConfigMap acme", "Secret acme-tls", "CronJob acme-backup", "Pod acme-test",
			},
		},
		"everything": {
			everything,
			[]string{
				"StatefulSet acme", "ServiceMonitor acme", "PrometheusRule acme", "StatefulSet acme-read-replicas",
				"HorizontalPodAutoscaler acme-read-replicas",
			},
		},
	} {
		objects := render(t, c.values)
		for _, key := range c.want {
			if _, ok := objects[key]; !ok {
				t.Errorf("%s: there is no %s", name, key)
			}
		}
	}
}

// TestChart_OpenHTTPNeedsConsent checks that the chart does not serve other pods without protection by default.
func TestChart_OpenHTTPNeedsConsent(t *testing.T) {
	for values, wantTLS := range map[string]bool{"": true, "tlsSecret: tls": true, "encryptedNetwork: true": false} {
		config := object[*corev1.ConfigMap](t, render(t, values), "ConfigMap acme").Data["node.yaml"]
		if strings.Contains(config, "tls-cert") != wantTLS || strings.Contains(config, "insecure-http") == wantTLS {
			t.Errorf("with the values %q, the configuration is %q; want TLS: %v", values, config, wantTLS)
		}
	}
}

func TestChart_RejectsInvalidValues(t *testing.T) {
	for values, want := range map[string]string{
		"settings: {oidc-issuer: x}":               "oidc-cookie-secret",
		"{tlsSecret: tls, encryptedNetwork: true}": "disables TLS",
		"readReplicas: {max: 1001}":                "1000 pods",
		"keep: 90d":                                "ReadWriteMany",
		"archive: /mnt":                            "backup or none",
	} {
		if _, err := renderFiles(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the values %q, rendering ends with %v; want %q", values, err, want)
		}
	}
}

func TestChart_VotersMountArchiveReadOnly(t *testing.T) {
	objects := render(t, "{keep: 90d, backup: {storage: {accessMode: ReadWriteMany}}}")
	voter := object[*appsv1.StatefulSet](t, objects, "StatefulSet acme").Spec.Template.Spec.Containers[0]

	isArchive := func(m corev1.VolumeMount) bool { return m.MountPath == "/var/lib/archive" && m.ReadOnly }
	const options = "--keep=90d --archive=/var/lib/archive/ledger"
	if !slices.ContainsFunc(voter.VolumeMounts, isArchive) || !strings.Contains(strings.Join(voter.Args, " "), options) {
		t.Errorf("a voter has %v and %v, want %s and a read-only archive", voter.Args, voter.VolumeMounts, options)
	}
}

func TestChart_AuditsEachVoterOnItsOwnDay(t *testing.T) {
	objects := render(t, "{voters: 5, keep: 90d, archive: none}")
	schedules := map[string]bool{}
	for _, name := range []string{"0", "1", "2", "3", "4", "backup"} {
		job := object[*batchv1.CronJob](t, objects, "CronJob acme-audit-"+name)
		schedules[job.Spec.Schedule] = true

		wantArgs, voter := "ledger audit --report", name
		if name == "backup" {
			wantArgs, voter = wantArgs+" --backup=/backup/ledger", "0"
		}
		audit := job.Spec.JobTemplate.Spec.Template.Spec.Containers[0]
		if got := strings.Join(audit.Args, " "); got != wantArgs {
			t.Errorf("%s runs %q, want %q", job.Name, got, wantArgs)
		}
		want := corev1.EnvVar{Name: "BIZRA_NODE", Value: "https://acme-" + voter + ".acme-nodes:8420"}
		if !slices.Contains(audit.Env, want) {
			t.Errorf("%s has the environment %v, want %v", job.Name, audit.Env, want)
		}
	}
	if len(schedules) != 6 {
		t.Errorf("the schedules are %v, want six different ones", schedules)
	}
}

func TestChart_OmitsDisabledAudits(t *testing.T) {
	for values, want := range map[string][]string{
		"{voters: 1, backup: {enabled: false}}": {"0"},
		"audit: {enabled: false}":               nil,
	} {
		var got []string
		for key := range render(t, values) {
			if subject, isAudit := strings.CutPrefix(key, "CronJob acme-audit-"); isAudit {
				got = append(got, subject)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("with the values %q, the chart audits %v, want %v", values, got, want)
		}
	}
}

func TestChart_VotersCannotReadOperatorKeys(t *testing.T) {
	rules := object[*rbacv1.Role](t, render(t, ""), "Role acme-voter").Rules
	if len(rules) != 1 || !slices.Equal(rules[0].ResourceNames, []string{"acme-invitations"}) {
		t.Errorf("voters have the rules %+v, want only their invitations", rules)
	}
}

// TestChart_NodesTrustAccessSecretCA checks that a node trusts the authority in accessSecret.
func TestChart_NodesTrustAccessSecretCA(t *testing.T) {
	set, ok := render(t, everything)["StatefulSet acme"].(*appsv1.StatefulSet)
	if want := (corev1.EnvVar{Name: "SSL_CERT_FILE", Value: "/etc/bizra/access/ca.crt"}); !ok || !slices.Contains(set.Spec.Template.Spec.Containers[0].Env, want) {
		t.Errorf("the container lacks %v: %+v", want, set)
	}
}

// TestChart_ScalesReadReplicasSeparately checks that read replicas are scaled, and are separate from the voters.
func TestChart_ScalesReadReplicasSeparately(t *testing.T) {
	objects := render(t, "readReplicas: {max: 2}")
	voters, ok1 := objects["StatefulSet acme"].(*appsv1.StatefulSet)
	replicas, ok2 := objects["StatefulSet acme-read-replicas"].(*appsv1.StatefulSet)
	scaler, ok3 := objects["HorizontalPodAutoscaler acme-read-replicas"].(*autoscalingv2.HorizontalPodAutoscaler)
	budget, ok4 := objects["PodDisruptionBudget acme"].(*policyv1.PodDisruptionBudget)
	if !ok1 || !ok2 || !ok3 || !ok4 {
		t.Fatalf("the chart makes %v", objects)
	}
	if replicas.Spec.Replicas != nil || scaler.Spec.MaxReplicas != 2 || *scaler.Spec.MinReplicas != 1 || scaler.Spec.ScaleTargetRef.Name != replicas.Name {
		t.Errorf("%v read replicas, and the scaler %+v", replicas.Spec.Replicas, scaler.Spec)
	}

	selects := func(s *metav1.LabelSelector, pods *appsv1.StatefulSet) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		if err != nil {
			t.Fatal(err)
		}
		return selector.Matches(labels.Set(pods.Spec.Template.Labels))
	}
	if selects(voters.Spec.Selector, replicas) || selects(replicas.Spec.Selector, voters) || selects(budget.Spec.Selector, replicas) || !selects(budget.Spec.Selector, voters) {
		t.Error("read replicas are taken for voters")
	}

	for _, name := range []string{"Service acme", "Service acme-nodes"} {
		s, ok := objects[name].(*corev1.Service)
		if !ok || !labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(replicas.Spec.Template.Labels)) {
			t.Errorf("%s does not lead to read replicas", name)
		}
	}
}

// TestChart_ContainsAlertRules checks that the chart contains the alert rules that are tested elsewhere.
func TestChart_ContainsAlertRules(t *testing.T) {
	rule, ok := render(t, "prometheusRule: {enabled: true}")["PrometheusRule acme"].(*monitoringv1.PrometheusRule)
	if !ok || len(rule.Spec.Groups) != 1 || len(rule.Spec.Groups[0].Rules) < 10 {
		t.Fatalf("the rules are %+v", rule)
	}
	if first := rule.Spec.Groups[0].Rules[0]; first.Alert != "BizraFault" || !strings.Contains(first.Annotations["summary"], "{{ $labels.region }}") {
		t.Errorf("the first rule is %+v", first)
	}
	if second := rule.Spec.Groups[0].Rules[1]; second.Annotations["runbook"] == "" {
		t.Errorf("the second rule has lost the annotations that it shares with the first: %+v", second)
	}
}

// TestChart_PrintsNodeConfiguration prints the configuration of the nodes, for `bizra node --check-config`.
func TestChart_PrintsNodeConfiguration(t *testing.T) {
	for _, values := range []string{"", "tlsSecret: tls\nsettings: {min-free: 100}"} {
		if m, ok := render(t, values)["ConfigMap acme"].(*corev1.ConfigMap); !ok || !strings.Contains(m.Data["node.yaml"], "http: 0.0.0.0:8420\n") {
			t.Errorf("the configuration is %+v", m)
		} else {
			t.Log("\n" + m.Data["node.yaml"])
		}
	}
}
