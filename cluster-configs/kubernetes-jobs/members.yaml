# The members vote, store the jobs' data and serve HTTPS. They run no user's code.
- {op: test, path: /spec/template/spec/containers/0/command/12, value: --http=off}
- {op: replace, path: /spec/template/spec/containers/0/command/12, value: "--http=0.0.0.0:7631"}
- {op: add, path: /spec/template/spec/containers/0/command/-, value: --container-workers}
- {op: add, path: /spec/template/spec/containers/0/command/-, value: --cluster=coterie-jobs}
- {op: add, path: /spec/template/spec/containers/0/command/-, value: --http-name=coterie}
- {op: add, path: /spec/template/spec/containers/0/command/-, value: --http-name=coterie.$(NAMESPACE)}
- {op: add, path: /spec/template/spec/containers/0/command/-, value: --http-name=coterie.$(NAMESPACE).svc}
- {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: https, containerPort: 7631}}
- op: add
  path: /spec/template/spec/containers/0/env/-
  value: {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
