# Under an older CRD, the API server drops the fields that it lacks, and their restrictions with them. This refuses such a
# CRD until the user deletes the binding, as a step of docs/guides/upgrade.md. The next upgrade creates it again.
#
# It cannot read the stored epoch instead. Once the last binding with a ConfigMap as its parameter is deleted, the API
# server stops updating its copy of all ConfigMaps (https://github.com/kubernetes/kubernetes/issues/130887).
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: rollback.meshgate.dev
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [apiextensions.k8s.io]
      apiVersions: [v1]
      operations: [UPDATE]
      resources: [customresourcedefinitions]
      resourceNames: [routepolicies.meshgate.dev, gatewayparameters.meshgate.dev, authorizationpolicies.meshgate.dev]
  variables:
  - name: oldFields
    expression: oldObject.spec.versions[0].schema.openAPIV3Schema.properties.spec.properties
  - name: fields
    expression: object.spec.versions[0].schema.openAPIV3Schema.properties.spec.properties
  validations:
  - expression: >-
      ['externalAuth', 'trustedHops'].all(field, field in variables.fields || !(field in variables.oldFields)) &&
      (!('action' in variables.oldFields) || !('DENY' in variables.oldFields.action.enum) || 'DENY' in variables.fields.action.enum)
    message: >-
      this CRD lacks fields that restrict access to routes, so it could open them. To roll back, follow "From and to 0.2.0" in
      docs/guides/upgrade.md
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: meshgate-rollback
spec:
  policyName: rollback.meshgate.dev
  validationActions: [Deny]
---
# A leader of 0.2.0 would ignore these fields, and serve routes without their restrictions. This refuses them while a
# reconciler's pod lacks the flag --min-version, with which 0.2.0 cannot start. A pod that exits with the usage error 2
# counts as old too, because no newer leader may be left to record the fields in the epoch.
#
# Pods are safe from the bug above, because the API server watches them for its own use and never stops.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: upgrade.meshgate.dev
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: v1, kind: Pod}
  matchConstraints:
    resourceRules:
    - apiGroups: [meshgate.dev]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [routepolicies, gatewayparameters, authorizationpolicies]
  matchConditions:
  - name: has-new-fields
    expression: >-
      has(object.spec) && (has(object.spec.targetSelectors) || has(object.spec.trustedHops) || has(object.spec.nodeSelector) ||
      has(object.spec.networkPolicy) || has(object.spec.action) && object.spec.action == 'DENY')
  # Undoing a failed rollback applies the same objects again while 0.2.0 runs.
  - name: changes-spec
    expression: oldObject == null || !has(oldObject.spec) || !has(object.spec) || object.spec != oldObject.spec
  variables:
  - name: hasFlag
    expression: >-
      params.spec.containers.exists(it, it.name == 'meshgate' && has(it.args) && it.args.exists(arg, arg.startsWith('--min-version')))
  - name: refusesFlag
    expression: >-
      has(params.status.containerStatuses) && params.status.containerStatuses.exists(it, it.name == 'meshgate' &&
      [it.state, it.lastState].exists(state, has(state.terminated) && state.terminated.exitCode == 2) && !it.ready)
  validations:
  - expression: "params.status.phase in ['Succeeded', 'Failed'] || variables.hasFlag && !variables.refusesFlag"
    messageExpression: >-
      'DENY, nodeSelector, networkPolicy, targetSelectors and trustedHops need meshgate 0.3.0 or later, but the reconciler ' +
      params.metadata.name + ' is older or lacks the flag --min-version. Finish the upgrade, and apply this again'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: meshgate-upgrade
spec:
  policyName: upgrade.meshgate.dev
  validationActions: [Deny]
  paramRef:
    namespace: meshgate-system
    selector:
      matchLabels:
        app.kubernetes.io/name: meshgate-reconciler
    # The next policy keeps an older reconciler from starting later.
    parameterNotFoundAction: Allow
---
# Fields that are stored while no reconciler runs are not recorded in the epoch. So this refuses new pods of an older
# reconciler for as long as the CRDs have those fields. The bug above does not affect a CRD as the parameter.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: older-reconciler.meshgate.dev
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition}
  matchConstraints:
    objectSelector:
      matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [meshgate-reconciler]}
      - {key: meshgate.dev/access-rules, operator: DoesNotExist}
    resourceRules:
    - apiGroups: [""]
      apiVersions: [v1]
      operations: [CREATE]
      resources: [pods]
  validations:
  - expression: "!('trustedHops' in params.spec.versions[0].schema.openAPIV3Schema.properties.spec.properties)"
    message: >-
      this reconciler lacks the label meshgate.dev/access-rules, so it is taken for 0.2.0 or earlier, which would ignore
      restrictions. Finish the upgrade, or follow "From and to 0.2.0" in docs/guides/upgrade.md
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: meshgate-older-reconciler
spec:
  policyName: older-reconciler.meshgate.dev
  validationActions: [Deny]
  paramRef:
    # Every release has this CRD, so every rollback replaces it.
    name: gatewayparameters.meshgate.dev
    parameterNotFoundAction: Allow
