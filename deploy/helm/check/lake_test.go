package check

import (
	"slices"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
)

func object[T runtime.Object](t *testing.T, objects map[string]runtime.Object, key string) T {
	t.Helper()
	found, ok := objects[key].(T)
	if !ok {
		t.Fatalf("there is no %s", key)
	}
	return found
}

func TestLake_IsOptional(t *testing.T) {
	for key := range render(t, "serviceMonitor: {enabled: true}") {
		if strings.HasSuffix(key, "-lake") {
			t.Errorf("there is a %s by default", key)
		}
	}
	for values, want := range map[string]string{
		"lake: {enabled: true, location: /lake}": "lake.location must",
	} {
		if _, err := renderFiles(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the values %q, rendering ends with %v; want %q", values, err, want)
		}
	}
}

func TestLake_OnVolume(t *testing.T) {
	objects := render(t, everything)
	pod := object[*appsv1.Deployment](t, objects, "Deployment acme-lake").Spec.Template.Spec
	c := pod.Containers[0]
	if want := []string{"export", c.VolumeMounts[0].MountPath + "/lake", "--every=1m", "--node=https://acme:8420"}; !slices.Equal(c.Args[:4], want) {
		t.Errorf("the arguments are %q, want them to begin with %q", c.Args, want)
	}
	if claim := object[*corev1.PersistentVolumeClaim](t, objects, "PersistentVolumeClaim acme-lake"); pod.Volumes[0].PersistentVolumeClaim.ClaimName != claim.Name {
		t.Errorf("the lake is on the volume %+v", pod.Volumes[0])
	}
	if c.Env[0].ValueFrom.SecretKeyRef.Key != "reader-token" || c.Env[1].Name != "SSL_CERT_FILE" || !*pod.SecurityContext.RunAsNonRoot {
		t.Errorf("the environment is %+v, and the user %+v", c.Env, pod.SecurityContext)
	}

	var seen []string
	for _, source := range pod.Volumes[1].Projected.Sources {
		if len(source.Secret.Items) != 1 { // without items, it would see all
			t.Fatalf("the exporter sees private keys of %+v", source.Secret)
		}
		seen = append(seen, source.Secret.Name+"/"+source.Secret.Items[0].Key)
	}

	if want := []string{"acme-region/federation.json", "tls/ca.crt"}; !slices.Equal(seen, want) {
		t.Errorf("the exporter sees %q, want %q", seen, want)
	}
}

func TestLake_OnS3(t *testing.T) {
	objects := render(t, "encryptedNetwork: true\nlake: {enabled: true, location: 's3://bucket/lake', envSecret: s3, options: {s3.region: eu-west-1}}")
	c := object[*appsv1.Deployment](t, objects, "Deployment acme-lake").Spec.Template.Spec.Containers[0]
	for _, want := range []string{"s3://bucket/lake", "--node=http://acme:8420", "--option=s3.region=eu-west-1"} {
		if !slices.Contains(c.Args, want) {
			t.Errorf("the arguments %q lack %s", c.Args, want)
		}
	}
	if _, claimed := objects["PersistentVolumeClaim acme-lake"]; claimed || c.EnvFrom[0].SecretRef.Name != "s3" {
		t.Errorf("claims a volume: %v; credentials: %+v", claimed, c.EnvFrom)
	}
}

// TestLake_Network checks that the exporter reaches the nodes, is scraped, and gets none of their requests.
func TestLake_Network(t *testing.T) {
	objects := render(t, everything)
	pod := object[*appsv1.Deployment](t, objects, "Deployment acme-lake").Spec.Template.Labels
	selects := func(selector, set map[string]string) bool {
		return len(selector) > 0 && labels.SelectorFromSet(selector).Matches(labels.Set(set))
	}
	for name, want := range map[string]bool{
		"Service acme":       false,
		"Service acme-nodes": false,
		"Service acme-lake":  true,
	} {
		if got := selects(object[*corev1.Service](t, objects, name).Spec.Selector, pod); got != want {
			t.Errorf("%s leads to the exporter: %v, want %v", name, got, want)
		}
	}

	clients := object[*networkingv1.NetworkPolicy](t, objects, "NetworkPolicy acme").Spec.Ingress[1].From
	if len(clients) != 3 || !selects(clients[1].PodSelector.MatchLabels, pod) {
		t.Errorf("the nodes admit %+v, want the configured client, the exporter and the tasks", clients)
	}

	monitor := object[*monitoringv1.ServiceMonitor](t, objects, "ServiceMonitor acme-lake").Spec
	service := object[*corev1.Service](t, objects, "Service acme-lake")
	if !selects(monitor.Selector.MatchLabels, service.Labels) || monitor.Endpoints[0].Port != service.Spec.Ports[0].Name {
		t.Errorf("the monitor %+v does not scrape %+v", monitor, service)
	}
}
