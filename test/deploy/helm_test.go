//go:build deploy

package deploy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

// startKubernetes starts an API server on loopback, and returns the variable that points Helm and kubectl at it. It validates
// and stores objects, but has no controllers, so no pod or hook runs.
func startKubernetes(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	// A loopback address of its own keeps the usual ports free.
	host := fmt.Sprintf("127.77.%d.%d", os.Getpid()>>7&127, os.Getpid()&127+1)
	etcd := "http://" + host + ":2379"
	kubeconfig := "KUBECONFIG=" + filepath.Join(dir, "kubeconfig")
	onHost(t, fmt.Sprintf(`cd %s
		openssl genrsa -out accounts.key 2048
		token=$(openssl rand -hex 16); echo "$token,admin,1,system:masters" > tokens.csv
		kubectl config set-cluster test --server=https://%s:6443 --certificate-authority=$PWD/apiserver.crt
		kubectl config set-credentials admin --token=$token
		kubectl config set-context test --cluster=test --user=admin && kubectl config use-context test`, dir, host), kubeconfig)
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	for _, line := range []string{
		"etcd --data-dir=etcd --unsafe-no-fsync --listen-client-urls=" + etcd + " --advertise-client-urls=" + etcd + " --listen-peer-urls=http://" + host + ":2380",
		fmt.Sprint("kube-apiserver --etcd-servers=", etcd, " --bind-address=", host, " --advertise-address=", host,
			" --endpoint-reconciler-type=none --cert-dir=. --token-auth-file=tokens.csv --service-cluster-ip-range=10.96.0.0/24",
			" --service-account-issuer=test --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"),
	} {
		words := strings.Fields(line)
		cmd := exec.CommandContext(t.Context(), words[0], words[1:]...)
		cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, log, log, testkit.StopWithParent(syscall.SIGKILL)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() })
	}
	ready := false
	defer func() {
		if !ready {
			t.Log(read(t, log.Name()))
		}
	}()
	testkit.Eventually(t, 3*time.Minute, "the API server", func() bool {
		kubectl := exec.Command("kubectl", "get", "namespace", "default")
		kubectl.Env = append(os.Environ(), kubeconfig, "HOME="+dir)
		ready = kubectl.Run() == nil
		return ready
	})
	return kubeconfig
}

func TestHelm(t *testing.T) {
	t.Parallel()
	kubeconfig := startKubernetes(t)
	run := func(name, script string) {
		t.Run(name, func(t *testing.T) {
			onHost(t, `ln -s $PWD/deploy $HOME/; cd
				chart=deploy/helm/queengate
				helm() { command helm "$@" --no-hooks; }
				`+script, kubeconfig, "HOME="+t.TempDir())
		})
	}
	readme := blocksOf(t, read(t, repository+"deploy/helm/queengate/README.md"), "Chart", "sh")
	run("install", readme[0]+`
		command helm get hooks queengate | kubectl create --dry-run=server -f -   # prints: job.batch/queengate-migration
		kubectl get statefulset queengate-gateway -o jsonpath='{.spec.volumeClaimTemplates[*].metadata.name}'   # prints: data`)

	run("override a variable of the chart", `
		helm upgrade queengate $chart --set={broker,gateway}.env.QUEENGATE_LOG_LEVEL=debug
		kubectl get statefulsets -o jsonpath='{..env[?(@.name=="QUEENGATE_LOG_LEVEL")].value}'   # prints: debug debug`)

	// The claims stand for those that the StatefulSet controller creates.
	run("enlarge volumes", `
		kubectl create -f - <<<'{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "disk"},
			"provisioner": "test", "allowVolumeExpansion": true}'
		for claim in spool-queengate-broker-{0,1,2}=10Gi data-queengate-gateway-0=2Gi; do
			printf '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "%s"}, "spec": {"storageClassName": "disk",
				"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "%s"}}}}' ${claim/=/ } | kubectl create -f -
			kubectl patch pvc ${claim%=*} --subresource=status -p '{"status": {"phase": "Bound"}}'
		done
		enlarge() { helm upgrade queengate $chart --set broker.spool.size=20Gi --set gateway.persistence.size=3Gi; }
		enlarge | grep 'patch pvc' | sh -e
		kubectl get pvc -o jsonpath='{..spec.resources.requests.storage}'   # prints: 3Gi 20Gi 20Gi 20Gi
		notes=$(enlarge); [[ $notes != *ACTION* ]]
		helm rollback queengate 1`)

	run("add a cell", "echo postgres://queen@db-b/queen > postgres.dsn\n"+commands(t, "moving-clusters.md", "With Helm")+`
		# prints: queenctl cells create b --brokers http://cell-b-broker-0.cell-b-broker.default.svc:6632,
		kubectl get statefulset cell-b-broker -o jsonpath='{..env[?(@.name=="QUEENGATE_BROKER_CELL")].value}.'   # prints: b.
		test -z "$(kubectl get statefulsets,deployments,services,networkpolicies -l app.kubernetes.io/instance=cell-b -o name | grep gateway)"`)

	for release, flag := range map[string]string{"reset": "--reset-values", "reused": "--reuse-values"} {
		run("upgrade from the previous release with "+flag, fmt.Sprintf(`release=previous-%s
			helm install $release %s/$chart
			helm upgrade $release $chart %s   # prints: REVISION: 2
			kubectl get statefulset $release-gateway $release-broker`, release, previous, flag))
		run("replace the gateways' Deployment with "+flag, fmt.Sprintf(`release=%s
			helm install $release %s/$chart
			upgrade() { helm upgrade $release $chart %s; }
			upgrade   # prints: the old gateways keep serving
			kubectl get deployment $release-gateway -o jsonpath='generation {.metadata.generation}.'   # prints: generation 1.
			kubectl patch statefulset $release-gateway --subresource=status -p '{"status": {"replicas": 1, "readyReplicas": 1}}'
			upgrade
			test -z "$(kubectl get deployment $release-gateway --ignore-not-found)"`, release, unpackaged, flag))
	}

	// No controller runs here that would finish a foreground deletion.
	stop := strings.Replace(blocks(t, "upgrading.md", "From an older release")[2], "foreground", "background", 1)
	run("upgrade from an older release", fmt.Sprintf(`helm install older %s/$chart
		%s
		test -z "$(kubectl get statefulsets,deployments -o name | grep older-)"
		helm upgrade older $chart
		kubectl get statefulset older-gateway older-broker`, unpackaged, strings.Replace(stop, "=queengate", "=older", 1)))
}

// Compose resolves its files without a Docker engine.
func TestComposeKeepsLoopbackOnPlainHTTP(t *testing.T) {
	t.Parallel()
	onHost(t, `docker-compose -f deploy/compose/compose.yaml -f deploy/compose/compose.https.yaml config --format json |
		jq -c '.services["gateway-1", "gateway-2"] | [.environment.QUEENGATE_GATEWAY_HTTPS_REDIRECT, ([.ports[].published] | sort)]'
		# prints: [null,["443","80"]]
		# prints: ["false",["8080","8081"]]`, "DOMAIN=mq.example.com", "ACME_EMAIL=ops@example.com")
}
