//go:build cluster

package check

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	patience = 2 * time.Minute
	// The module has the definitions of ServiceMonitor and PrometheusRule.
	prometheusOperator = "github.com/prometheus-operator/prometheus-operator@v0.85.0"
)

// cluster is the control plane of Kubernetes on this machine. It has no kubelet, so pods are created but do not run.
type cluster struct {
	dir string // where commands run; it has a link to deploy/
	env []string
}

// startCluster starts etcd, the API server and the controllers. Every namespace has the Pod Security level
// "restricted".
func startCluster(t *testing.T) *cluster {
	t.Helper()
	for _, program := range []string{
		"etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm", "bizra", "bizra-sim",
	} {
		if _, err := exec.LookPath(program); err != nil {
			t.Errorf("%s is not in PATH: docs/design/dependencies.md says where to get it", program)
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	c := &cluster{dir: t.TempDir()}
	c.env = append(os.Environ(), "HOME="+c.dir, "KUBECONFIG="+filepath.Join(c.dir, "kubeconfig"))
	deploy, err := filepath.Abs("../..")
	if err == nil {
		err = os.Symlink(deploy, filepath.Join(c.dir, "deploy"))
	}
	if err != nil {
		t.Fatal(err)
	}
	etcd, peer, port, token := "http://127.0.0.1:"+freePort(t), "http://127.0.0.1:"+freePort(t), freePort(t), rand.Text()
	c.write(t, "accounts.key", newKey(t))
	c.write(t, "users.csv", token+",operator,1,system:masters\n")
	c.write(t, "admission.yaml", `
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults: {enforce: restricted, warn: restricted}
`)
	c.write(t, "kubeconfig", fmt.Sprintf(`
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%s", certificate-authority: certs/apiserver.crt}}]
users: [{name: test, user: {token: %s}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`, port, token))

	c.start(t, "etcd", "--data-dir=etcd", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd, "--listen-peer-urls="+peer)
	c.start(t, "kube-apiserver", "--etcd-servers="+etcd, "--bind-address=127.0.0.1", "--secure-port="+port, "--cert-dir=certs",
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24",
		"--token-auth-file=users.csv", "--authorization-mode=RBAC", "--admission-control-config-file=admission.yaml",
		"--service-account-issuer=test", "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key")
	c.await(t, "kubectl get --raw /readyz", "ok")
	c.start(t, "kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false",
		"--controllers=statefulset,job,serviceaccount,garbagecollector,persistentvolume-binder,pvc-protection,disruption")
	return c
}

func freePort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return strings.TrimPrefix(l.Addr().String(), "127.0.0.1:")
}

func newKey(t *testing.T) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}

func (c *cluster) write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// start runs a server until the test ends. If the test fails, it shows the end of the server's log.
func (c *cluster) start(t *testing.T, program string, args ...string) {
	t.Helper()
	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = c.dir, c.env, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the context killed it
		if t.Failed() {
			t.Logf("the log of %s ends with:\n%s", program, log.String()[max(0, log.Len()-1000):])
		}
	})
}

func (c *cluster) try(t *testing.T, script string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env = c.dir, c.env
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run runs shell commands. A warning of the API server counts as a failure.
func (c *cluster) run(t *testing.T, script string) string {
	t.Helper()
	out, err := c.try(t, script)
	if err != nil || strings.Contains(out, "Warning:") {
		t.Fatalf("%s\nfailed or warned (%v):\n%s", script, err, out)
	}
	return out
}

// await repeats a command until it prints want.
func (c *cluster) await(t *testing.T, script, want string) {
	t.Helper()
	deadline := time.After(patience)
	for {
		out, _ := c.try(t, script)
		if out == want {
			return
		}
		select {
		case <-time.After(500 * time.Millisecond):
		case <-deadline:
			t.Fatalf("%s\nprints:\n%s\nwant:\n%s", script, out, want)
		}
	}
}

// commands returns the blocks of commands in a section of a guide.
func commands(t *testing.T, guide, heading string) (blocks []string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/guides/" + guide)
	if err != nil {
		t.Fatal(err)
	}

	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	parts := strings.Split(section, "```")
	if len(parts) < 3 {
		t.Fatalf("docs/guides/%s has no commands under %q", guide, heading)
	}

	for i := 1; i < len(parts); i += 2 {
		blocks = append(blocks, parts[i])
	}
	return blocks
}

// TestClusterRunsShares gives deploy/sim-tree.yaml to a real API server, with the commands of
// docs/guides/simulation.md. The test takes the place of the kubelet: it runs the arguments of each pod, for a small
// tree, and reports that the pod has succeeded.
func TestClusterRunsShares(t *testing.T) {
	c := startCluster(t)
	lines := strings.Split(strings.TrimSpace(commands(t, "simulation.md", "Run the shares on Kubernetes")[0]), "\n")
	if len(lines) != 5 {
		t.Fatalf("the guide has the commands %q; want create, wait, patch, wait and logs", lines)
	}

	c.await(t, "kubectl get serviceaccount default -o name", "serviceaccount/default")
	c.run(t, lines[0]+" --dry-run=server --validate=strict --warnings-as-errors")
	c.run(t, "mkdir small && sed -E 's,(completions: |INDEX\\)/)100,\\12,' deploy/sim-tree.yaml > small/sim-tree.yaml")
	c.run(t, strings.Replace(lines[0], "deploy/", "small/", 1))
	kubelet := func(job string) string {
		return c.run(t, `for pod in $(kubectl get pods -l job-name=`+job+` -o name); do
			index=$(kubectl get $pod -o jsonpath='{.metadata.annotations.batch\.kubernetes\.io/job-completion-index}')
			bizra-sim $(kubectl get $pod -o jsonpath='{..args[*]}' | sed "s/\$(JOB_COMPLETION_INDEX)/$index/; s,=/shares,=shares,") --small --nodes=80
			kubectl patch $pod --subresource=status -p '{"status": {"phase": "Succeeded"}}'
		done`)
	}

	c.await(t, "kubectl get pods -o jsonpath='{..env[*].name}'", "JOB_COMPLETION_INDEX JOB_COMPLETION_INDEX") // side by side, and no replay yet
	kubelet("bizra-sim-shares")
	c.run(t, lines[1]+"\n"+lines[2])
	c.await(t, "kubectl get pods -l job-name=bizra-sim-replay -o jsonpath='{..phase}'", "Pending")
	if out := kubelet("bizra-sim-replay"); !strings.Contains(out, "They were not alive") {
		t.Errorf("the replay prints:\n%s", out)
	}
	c.run(t, lines[3]+"\n"+lines[4])
}

// TestCluster gives the chart to a real API server, which also validates the objects for the Prometheus Operator.
func TestCluster(t *testing.T) {
	c := startCluster(t)
	module, err := exec.Command("go", "mod", "download", "-json", prometheusOperator).Output()
	_, dir, _ := strings.Cut(string(module), `"Dir": `)
	dir, _, _ = strings.Cut(dir, ",\n")
	if err != nil {
		t.Fatalf("download %s: %v\n%s", prometheusOperator, err, module)
	}
	// The API server warns about number formats in these definitions, which are not ours.
	c.run(t, `for kind in servicemonitors prometheusrules; do
		kubectl create -f `+dir+`/example/prometheus-operator-crd/monitoring.coreos.com_$kind.yaml 2>&1 | sed /^Warning:/d
	done`)
	c.await(t, "kubectl get servicemonitors,prometheusrules -o name", "")

	dryRun(t, c)
}

func dryRun(t *testing.T, c *cluster) {
	const apply = " | kubectl apply --server-side --dry-run=server --validate=strict --warnings-as-errors -f -"
	c.await(t, "kubectl get serviceaccount default -o name", "serviceaccount/default")
	c.write(t, "everything.yaml", everything)
	for _, values := range []string{
		"",
		"--set tlsSecret=tls,accessSecret=access --set members.count=2 --set serviceMonitor.enabled=true --set prometheusRule.enabled=true",
		"--set accessSecret=access,encryptedNetwork=true -f deploy/helm/four-regions.yaml",
		"--set image.tag=1 --set networkPolicy.enabled=false",
		"-f everything.yaml",
	} {
		c.run(t, "helm template acme deploy/helm/bizra "+values+apply)
	}

	// The dry run must be able to fail.
	for change, want := range map[string]string{
		"s/runAsNonRoot: true/runAsNonRoot: false/": "PodSecurity",
		"s/relabelings:/relabellings:/":             "relabellings",
		"s/maxReplicas: 3/maxReplicas: 1/":          "minReplicas",
	} {
		if out, err := c.try(t, "helm template acme deploy/helm/bizra -f everything.yaml | sed '"+change+"'"+apply); err == nil || !strings.Contains(out, want) {
			t.Errorf("after %s, the dry run ends with %v; want an error about %s:\n%s", change, err, want, out)
		}
	}
}
