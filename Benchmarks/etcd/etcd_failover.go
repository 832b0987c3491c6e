// Starts an etcd cluster, kills or freezes its leader, and measures how long writes stall. Run by scripts/bench consensus.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"sort"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
)

var base, hb, el, N int
var dir string
var extra []string

func start(i int) *exec.Cmd {
	ic := ""
	for j := 1; j <= N; j++ {
		if j > 1 {
			ic += ","
		}
		ic += fmt.Sprintf("n%d=http://127.0.0.1:%d", j, base+100+j)
	}
	a := []string{"--name", fmt.Sprintf("n%d", i), "--data-dir", fmt.Sprintf("%s/n%d", dir, i),
		"--listen-client-urls", fmt.Sprintf("http://127.0.0.1:%d", base+i), "--advertise-client-urls", fmt.Sprintf("http://127.0.0.1:%d", base+i),
		"--listen-peer-urls", fmt.Sprintf("http://127.0.0.1:%d", base+100+i), "--initial-advertise-peer-urls", fmt.Sprintf("http://127.0.0.1:%d", base+100+i),
		"--initial-cluster", ic, "--initial-cluster-state", "new", "--heartbeat-interval", strconv.Itoa(hb), "--election-timeout", strconv.Itoa(el)}
	a = append(a, extra...)
	c := exec.Command("etcd", a...)
	f, _ := os.OpenFile(fmt.Sprintf("%s/n%d.log", dir, i), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0600)
	c.Stdout = f
	c.Stderr = f
	if err := c.Start(); err != nil {
		panic(err)
	}
	return c
}

func main() {
	flag.IntVar(&base, "base", 24000, "")
	flag.IntVar(&hb, "hb", 100, "")
	flag.IntVar(&el, "el", 1000, "")
	flag.IntVar(&N, "n", 3, "")
	flag.StringVar(&dir, "dir", "fo3", "")
	T := flag.Int("trials", 6, "")
	sig := flag.String("sig", "kill", "kill|stop")
	pre := flag.Bool("prevote", false, "")
	to := flag.Int("timeout", 100, "ms")
	flag.Parse()
	if *pre {
		extra = append(extra, "--pre-vote")
	}
	os.RemoveAll(dir)
	os.MkdirAll(dir, 0700)
	cmds := map[int]*exec.Cmd{}
	for i := 1; i <= N; i++ {
		cmds[i] = start(i)
	}
	defer func() {
		for _, c := range cmds {
			c.Process.Kill()
			c.Wait()
		}
	}()
	time.Sleep(2500 * time.Millisecond)
	cl := map[int]*clientv3.Client{}
	for i := 1; i <= N; i++ {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{fmt.Sprintf("127.0.0.1:%d", base+i)}, DialTimeout: 3 * time.Second})
		if err != nil {
			fmt.Println("dial", i, err)
			return
		}
		cl[i] = c
	}
	var mu sync.Mutex
	var oks []time.Time
	var term uint64
	var stop int32
	var wg sync.WaitGroup
	for i := 1; i <= N; i++ {
		for k := 0; k < 3; k++ {
			wg.Add(1)
			go func(i, k int) {
				defer wg.Done()
				for atomic.LoadInt32(&stop) == 0 {
					ctx, cancel := context.WithTimeout(context.Background(), time.Duration(*to)*time.Millisecond)
					_, err := cl[i].Put(ctx, fmt.Sprintf("f%d-%d", i, k), "x")
					cancel()
					if err == nil {
						t := time.Now()
						mu.Lock()
						oks = append(oks, t)
						mu.Unlock()
						time.Sleep(2 * time.Millisecond)
					} else {
						time.Sleep(2 * time.Millisecond)
					}
				}
			}(i, k)
		}
	}
	leader := func() int {
		for i := 1; i <= N; i++ {
			ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
			r, err := cl[i].Status(ctx, fmt.Sprintf("127.0.0.1:%d", base+i))
			cancel()
			if err == nil && r.Leader != 0 {
				term = r.RaftTerm
				for j := 1; j <= N; j++ {
					ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
					r2, err := cl[j].Status(ctx, fmt.Sprintf("127.0.0.1:%d", base+j))
					cancel()
					if err == nil && r2.Header.MemberId == r.Leader {
						return j
					}
				}
			}
		}
		return 0
	}
	var res []float64
	for t := 0; t < *T; t++ {
		time.Sleep(1500 * time.Millisecond)
		l := leader()
		if l == 0 {
			fmt.Println("no leader")
			continue
		}
		t0 := term
		mu.Lock()
		oks = oks[:0]
		mu.Unlock()
		time.Sleep(300 * time.Millisecond)
		kt := time.Now()
		if *sig == "kill" {
			cmds[l].Process.Signal(syscall.SIGKILL)
		} else {
			cmds[l].Process.Signal(syscall.SIGSTOP)
		}
		time.Sleep(time.Duration(el*3)*time.Millisecond + 700*time.Millisecond)
		mu.Lock()
		s := append([]time.Time{}, oks...)
		mu.Unlock()
		sort.Slice(s, func(a, b int) bool { return s[a].Before(s[b]) })
		// A stall that outlasts the trial counts until its end, so its gap is a lower bound.
		s = append(s, time.Now())
		var best time.Duration
		var bi int
		for i := 1; i < len(s); i++ {
			if s[i].Before(kt) {
				continue
			}
			if g := s[i].Sub(s[i-1]); g > best {
				best = g
				bi = i
			}
		}
		_ = bi
		leader()
		res = append(res, best.Seconds()*1e3)
		fmt.Printf("trial %d killed n%d gap=%.0fms terms+%d oks=%d\n", t, l, best.Seconds()*1e3, term-t0, len(s)-1)
		if *sig == "kill" {
			cmds[l].Wait()
			cmds[l] = start(l)
		} else {
			cmds[l].Process.Signal(syscall.SIGCONT)
		}
	}
	atomic.StoreInt32(&stop, 1)
	sort.Float64s(res)
	if len(res) > 0 {
		fmt.Printf("RESULT n=%d hb=%d el=%d sig=%s prevote=%v trials=%d min=%.0f median=%.0f max=%.0f all=%.0f\n", N, hb, el, *sig, *pre, len(res), res[0], res[len(res)/2], res[len(res)-1], res)
	}
}
