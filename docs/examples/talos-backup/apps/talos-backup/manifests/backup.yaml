# Replace each <placeholder>. Keep the two S3 keys in 1Password, or encrypt them with SOPS.
apiVersion: v1
kind: Secret
metadata:
  name: bucket
  namespace: talos-backup
stringData:
  AWS_ACCESS_KEY_ID: op://<vault>/<item>/access-key
  AWS_SECRET_ACCESS_KEY: op://<vault>/<item>/secret-key
---
# Talos creates a Secret with the same name, which holds a Talos API client certificate.
apiVersion: talos.dev/v1alpha1
kind: ServiceAccount
metadata:
  name: talos-backup
  namespace: talos-backup
spec:
  roles: [os:etcd:backup]
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: talos-backup
  namespace: talos-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            runAsGroup: 1000
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: talos-backup
              image: ghcr.io/siderolabs/talos-backup:v0.1.0
              command: [/talos-backup]
              workingDir: /tmp
              env:
                - { name: CUSTOM_S3_ENDPOINT, value: "https://<your S3 server>" } # omit for AWS
                - { name: AWS_REGION, value: "<region>" }
                - { name: BUCKET, value: "<bucket>" }
                - { name: AGE_X25519_PUBLIC_KEY, value: "<age public key>" }
                - { name: ENABLE_COMPRESSION, value: "true" }
              envFrom:
                - secretRef: { name: bucket }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                - { name: talos, mountPath: /var/run/secrets/talos.dev }
          volumes:
            - name: tmp
              emptyDir: {}
            - name: talos
              secret: { secretName: talos-backup }
