// Command balancer is the test cluster's load balancer. It assigns addresses to Services of type LoadBalancer and
// forwards their traffic. The Services' statuses are its only memory, so it can be restarted at any time.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os/signal"
	"slices"
	"syscall"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
)

// forwarder makes the Services' addresses carry traffic.
type forwarder interface {
	update(context.Context, *view)
}

type balancer struct {
	client    kubernetes.Interface
	informers informers.SharedInformerFactory
	pools     pools
	mode      mode
}

func main() {
	kubeconfig := flag.String("kubeconfig", "", "file")
	ranges := flag.String("pool", "10.97.0.0/24", "addresses to assign, one range for each IP family, comma-separated; the first and the last of each stay free")
	modeName := flag.String("mode", string(modeL2), fmt.Sprint("one of ", modes))
	namespace := flag.String("nat-namespace", "", "file of the network namespace in which the modes polling and hostname forward")
	flag.Parse()
	if !slices.Contains(modes, mode(*modeName)) {
		klog.Exitf("--mode %s: must be one of %v", *modeName, modes)
	}
	all, err := parsePools(*ranges)
	if err != nil {
		klog.Exitf("--pool: %v", err)
	}
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		klog.Exitf("--kubeconfig: %v", err)
	}
	client := kubernetes.NewForConfigOrDie(config)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	// The resync retries whatever failed.
	b := balancer{client, informers.NewSharedInformerFactory(client, time.Minute), all, mode(*modeName)}
	b.run(ctx, *namespace)
}

// run makes one pass over all Services after every change, until the context ends.
func (b *balancer) run(ctx context.Context, natNamespace string) {
	changed := make(chan struct{}, 1)
	notify := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	var forward forwarder = routes{}
	if b.mode.polls() {
		forward = &nat{namespace: natNamespace, pools: b.pools, changed: notify}
	}
	core := b.informers.Core().V1()
	watched := []cache.SharedIndexInformer{
		core.Services().Informer(), core.Nodes().Informer(), b.informers.Discovery().V1().EndpointSlices().Informer(),
	}
	if b.mode == modeTargetRef {
		watched = append(watched, core.Pods().Informer())
	}
	for _, informer := range watched {
		informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: func(any) { notify() }, UpdateFunc: func(_, _ any) { notify() }, DeleteFunc: func(any) { notify() },
		})
	}
	b.informers.Start(ctx.Done())
	b.informers.WaitForCacheSync(ctx.Done())
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
		cluster, err := b.read(ctx)
		if err != nil {
			klog.ErrorS(err, "Cannot list Services")
			continue
		}
		b.writeStatuses(ctx, cluster)
		forward.update(ctx, cluster)
	}
}

// read lists the Services anew, because the informer's copy may still lack an address that the last pass assigned.
func (b *balancer) read(ctx context.Context) (*view, error) {
	list, err := b.client.CoreV1().Services("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	cluster := &view{mode: b.mode, services: list.Items}
	cluster.nodes, _ = b.informers.Core().V1().Nodes().Lister().List(labels.Everything())
	cluster.slices, _ = b.informers.Discovery().V1().EndpointSlices().Lister().List(labels.Everything())
	if b.mode == modeTargetRef {
		cluster.pods, _ = b.informers.Core().V1().Pods().Lister().List(labels.Everything())
	}
	return cluster, nil
}

func (b *balancer) writeStatuses(ctx context.Context, cluster *view) {
	for service, ingress := range assign(b.pools, cluster.services, b.mode, cluster.eligible) {
		patch, _ := json.Marshal(map[string]any{"status": map[string]any{"loadBalancer": map[string]any{"ingress": ingress}}})
		_, err := b.client.CoreV1().Services(service.Namespace).Patch(
			ctx, service.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
		klog.InfoS("Address", "service", klog.KObj(service), "ingress", ingress, "err", err)
	}
}
