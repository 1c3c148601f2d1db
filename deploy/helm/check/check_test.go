// Package check renders the Helm chart and decodes the result strictly into the types of Kubernetes and the Prometheus
// Operator. It also loads the file for Docker Compose.
package check

import (
	"fmt"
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
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
)

// everything has a value for each setting of the chart.
const everything = `
nodes: [us-1]
bootstrap: false
tlsSecret: tls
image: {tag: 1.2.3}
imagePullSecrets: [{name: registry}]
settings: {min-free: 100, witness: [a, b]}
storage: {size: 1Ti, className: fast}
nodeSelector: {disk: fast}
tolerations: [{key: x, operator: Exists}]
networkPolicy: {clients: [{namespaceSelector: {matchLabels: {a: b}}}]}
serviceMonitor: {enabled: true, labels: {release: prometheus}, tokenSecret: {name: scraper, key: token}}
prometheusRule: {enabled: true, labels: {release: prometheus}}
accessSecret: access
members: {nodes: [us-2, us-3], min: 2, cpu: 50}
lake: {enabled: true, tokenSecret: {name: lake, key: token}, storage: {size: 1Ti, className: fast}, envSecret: s3, options: {a.b: c}, serviceAccountName: lake}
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
	files, err := renderFiles(t, "insecureHTTP: true\n"+values)
	if err != nil {
		t.Fatal(err)
	}

	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		appsv1.AddToScheme, corev1.AddToScheme, autoscalingv2.AddToScheme, monitoringv1.AddToScheme,
		networkingv1.AddToScheme, policyv1.AddToScheme,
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

func TestChart(t *testing.T) {
	for name, c := range map[string]struct {
		values string
		want   []string
	}{
		"defaults": {
			"",
			[]string{
				"StatefulSet acme", "Service acme-nodes", "Service acme", "PodDisruptionBudget acme",
				"NetworkPolicy acme", "ConfigMap acme",
			},
		},
		"everything": {
			everything,
			[]string{
				"StatefulSet acme", "ServiceMonitor acme", "PrometheusRule acme", "StatefulSet acme-members",
				"HorizontalPodAutoscaler acme-members",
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

// TestOpenInterfaceNeedsConsent checks that the chart does not serve other pods without protection by default.
func TestOpenInterfaceNeedsConsent(t *testing.T) {
	for values, allowed := range map[string]bool{
		"":                                       false,
		"tlsSecret: tls":                         true,
		"accessSecret: access":                   false,
		"settings: {oidc-issuer: x}":             false,
		"encryptedNetwork: true":                 true,
		"{tlsSecret: tls, accessSecret: access}": true,
		"{encryptedNetwork: true, accessSecret: access}":                         true,
		"insecureHTTP: true":                                                     true,
		"{tlsSecret: tls, settings: {oidc-issuer: x}}":                           false,
		"{tlsSecret: tls, settings: {oidc-issuer: x, oidc-cookie-secret: file}}": true,
	} {
		if _, err := renderFiles(t, values); (err == nil) != allowed {
			t.Errorf("with the values %q, rendering ends with %v; want success: %v", values, err, allowed)
		}
	}
}

// TestKeysOfPods checks which files each pod gets.
func TestKeysOfPods(t *testing.T) {
	for _, founding := range []bool{true, false} {
		set, ok := render(t, fmt.Sprintf("bootstrap: %v", founding))["StatefulSet acme"].(*appsv1.StatefulSet)
		if !ok || *set.Spec.Replicas != 3 {
			t.Fatalf("the StatefulSet is %+v", set)
		}

		for _, v := range set.Spec.Template.Spec.Volumes {
			if v.Name != "keys" {
				continue
			}

			second := v.Projected.Sources[1].Secret
			if second.Name != "bizra-eu-2" {
				t.Errorf("the second pod gets the home in %s", second.Name)
			}

			mayFound := false
			for _, i := range second.Items {
				if i.Path != "acme-1/"+i.Key {
					t.Errorf("the second pod cannot see %s", i.Path)
				}
				mayFound = mayFound || i.Key == "bootstrap"
			}

			if mayFound != founding {
				t.Errorf("with bootstrap %v, a voter that lost its volume bootstraps the region again: %v",
					founding, mayFound)
			}
		}

		if m := set.Spec.Template.Spec.Containers[0].VolumeMounts[2]; m.Name != "keys" || m.SubPathExpr != "$(POD_NAME)" {
			t.Errorf("pods see each other's keys: %+v", m)
		}
	}
}

// TestAuthorityOfPods checks that a node trusts the authority in accessSecret.
func TestAuthorityOfPods(t *testing.T) {
	set, ok := render(t, everything)["StatefulSet acme"].(*appsv1.StatefulSet)
	if want := (corev1.EnvVar{Name: "SSL_CERT_FILE", Value: "/etc/bizra/access/ca.crt"}); !ok || !slices.Contains(set.Spec.Template.Spec.Containers[0].Env, want) {
		t.Errorf("the container lacks %v: %+v", want, set)
	}
}

// TestMembers checks that members are scaled, and are separate from the voters.
func TestMembers(t *testing.T) {
	objects := render(t, "members: {nodes: [eu-4, eu-5]}")
	voters, ok1 := objects["StatefulSet acme"].(*appsv1.StatefulSet)
	members, ok2 := objects["StatefulSet acme-members"].(*appsv1.StatefulSet)
	scaler, ok3 := objects["HorizontalPodAutoscaler acme-members"].(*autoscalingv2.HorizontalPodAutoscaler)
	budget, ok4 := objects["PodDisruptionBudget acme"].(*policyv1.PodDisruptionBudget)
	if !ok1 || !ok2 || !ok3 || !ok4 {
		t.Fatalf("the chart makes %v", objects)
	}
	if members.Spec.Replicas != nil || scaler.Spec.MaxReplicas != 2 || *scaler.Spec.MinReplicas != 1 || scaler.Spec.ScaleTargetRef.Name != members.Name {
		t.Errorf("%v members, and the scaler %+v", members.Spec.Replicas, scaler.Spec)
	}

	selects := func(s *metav1.LabelSelector, pods *appsv1.StatefulSet) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		if err != nil {
			t.Fatal(err)
		}
		return selector.Matches(labels.Set(pods.Spec.Template.Labels))
	}
	if selects(voters.Spec.Selector, members) || selects(members.Spec.Selector, voters) || selects(budget.Spec.Selector, members) || !selects(budget.Spec.Selector, voters) {
		t.Error("members are taken for voters")
	}

	for _, name := range []string{"Service acme", "Service acme-nodes"} {
		s, ok := objects[name].(*corev1.Service)
		if !ok || !labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(members.Spec.Template.Labels)) {
			t.Errorf("%s does not lead to members", name)
		}
	}

	for _, v := range members.Spec.Template.Spec.Volumes {
		if v.Name == "keys" && (v.Projected.Sources[0].Secret.Name != "bizra-eu-4" || v.Projected.Sources[0].Secret.Items[0].Path != "acme-members-0/federation.json") {
			t.Errorf("the first member gets %+v", v.Projected.Sources[0].Secret)
		}
	}
}

// TestAlerts checks that the chart contains the alert rules that are tested elsewhere.
func TestAlerts(t *testing.T) {
	rule, ok := render(t, "prometheusRule: {enabled: true}")["PrometheusRule acme"].(*monitoringv1.PrometheusRule)
	if !ok || len(rule.Spec.Groups) != 1 || len(rule.Spec.Groups[0].Rules) < 10 {
		t.Fatalf("the rules are %+v", rule)
	}
	if first := rule.Spec.Groups[0].Rules[0]; first.Alert != "BizraNoLeader" || !strings.Contains(first.Annotations["summary"], "{{ $labels.region }}") {
		t.Errorf("the first rule is %+v", first)
	}
}

// TestConfiguration prints the configuration of the nodes, for `bizra node --check-config`.
func TestConfiguration(t *testing.T) {
	for _, values := range []string{"", "tlsSecret: tls\nsettings: {min-free: 100}"} {
		if m, ok := render(t, values)["ConfigMap acme"].(*corev1.ConfigMap); !ok || !strings.Contains(m.Data["node.yaml"], "http: 0.0.0.0:8420\n") {
			t.Errorf("the configuration is %+v", m)
		} else {
			t.Log("\n" + m.Data["node.yaml"])
		}
	}
}
