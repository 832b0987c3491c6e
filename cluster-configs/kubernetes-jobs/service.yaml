# Python programs and Prometheus reach the members at https://coterie:7631.
apiVersion: v1
kind: Service
metadata: {name: coterie}
spec:
  # HTTP clients would hang at a dead member.
  publishNotReadyAddresses: false
  ports:
    - {name: https, port: 7631}
